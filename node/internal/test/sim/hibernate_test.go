package sim

import (
	"cmp"
	"errors"
	"fmt"
	"testing"
	"time"
)

const (
	never    = -1
	oldDisks = "the old nodes"
	newNodes = "empty nodes"
	twoServe = "an old node answered a get after empty nodes had taken over"
)

// hibernationCase stops a cluster while clients use every node, and then starts old and empty nodes.
type hibernationCase struct {
	nodes int
	stops []int // when each node is told to stop, in milliseconds; further nodes keep running
	// back is when each old node restarts, and empty when the empty nodes start, after the last exit.
	back   []int
	empty  int
	blind  bool   // from the last exit, the old nodes cannot reach the bucket for some seconds
	winner string // if it is certain
	hibernationFaults
}

func (s hibernationCase) play(seed uint64) error {
	w := newSleepyWorld(seed, cmp.Or(s.nodes, 3), s.hibernationFaults)
	defer w.close()
	time.Sleep(500 * time.Millisecond)
	w.stop(0, s.stops...)
	complete := w.recorded("ENTERED")
	if !complete && !w.crashed.Load() && !s.refuses {
		return errors.New("the cluster did not hibernate")
	}
	w.blind.Store(s.blind)
	time.AfterFunc(4*time.Second, func() { w.blind.Store(false) })
	r := rng{seed: mix(seed, 3131)}
	after := func(ms int) time.Duration {
		return time.Duration(ms)*time.Millisecond + r.between(0, 100*time.Millisecond)
	}
	if s.empty != never {
		w.launch(1+r.intn(4), after(s.empty))
	}
	if !complete && len(s.back) == 0 {
		if w.serving(3*time.Second) != nil {
			return errors.New("a cluster serves after an interrupted hibernation, without the old disks")
		}
		s.back, s.winner = make([]int, w.old.Nodes), oldDisks
	}
	for i, at := range s.back {
		w.supervise(i, after(at))
	}
	return w.checkResume(s.winner)
}

// checkResume requires that exactly one generation resumes, with all writes. want names it, unless it is empty.
func (w *sleepyWorld) checkResume(want string) error {
	if w.serving(20*time.Second) == nil {
		if err := w.failure.Load(); err != nil {
			return *err
		}
		return errors.New("no generation has resumed")
	}
	time.Sleep(2500 * time.Millisecond) // the loser's chance to serve
	inc := w.serving(20 * time.Second)
	if inc == nil {
		return errors.New("the cluster has stopped serving")
	}
	if err := w.verify(inc); err != nil {
		return err
	}
	winner := oldDisks
	if inc.c != w.old {
		winner = newNodes
	}
	if want != "" && winner != want {
		return fmt.Errorf("%s have resumed instead of %s", winner, want)
	}
	for since := time.Now(); winner == newNodes && len(w.old.alive()) > 0; time.Sleep(time.Second) {
		if time.Since(since) > 20*time.Second {
			return fmt.Errorf("old nodes %v do not notice that they have lost", w.old.alive())
		}
	}
	if w.crashAt != "" && !w.crashed.Load() {
		return fmt.Errorf("no process reached the step %q", w.crashAt)
	}
	return nil
}

var (
	together = []int{0, 0, 0}
	inTurn   = []int{0, 1000, 6000}
)

func hibernations() tales {
	late := []int{1500, 1500, 1500}
	type (
		c      = hibernationCase
		faults = hibernationFaults
	)
	return tales{
		"single node":       {play: c{nodes: 1, stops: []int{0}, winner: newNodes}.play},
		"pair in turn":      {play: c{nodes: 2, stops: []int{0, 4000}, winner: newNodes}.play},
		"six during moves":  {play: c{nodes: 6, stops: []int{0, 40, 80, 120, 160, 200}, winner: newNodes}.play},
		"one keeps running": {play: c{stops: []int{0, 1000}, winner: newNodes}.play},
		"race":              {play: c{stops: inTurn, back: together, empty: 100}.play},
		"race, flaky bucket": {
			play: c{stops: together, back: together, empty: 100, hibernationFaults: faults{flaky: 15}}.play,
		},
		"old disks first": {play: c{stops: together, back: together, empty: 2000, winner: oldDisks}.play},
		"old disks win a close race": {
			play: c{
				stops: together, back: []int{500, 500}, winner: oldDisks, hibernationFaults: faults{slowNew: true},
			}.play,
		},
		"too few old disks": {
			c{stops: together, back: []int{0}, empty: 2000, winner: newNodes}.play,
			"drain.WakeQuorum", "no generation has resumed",
		},
		"losers restart without a bucket": {
			c{stops: inTurn, back: late, blind: true, winner: newNodes}.play, "seal.StaySuspended", twoServe,
		},
		"losers get reads": {
			c{stops: together, back: late, blind: true, winner: newNodes}.play, "seal.RefuseReads", twoServe,
		},
		"a node cannot suspend": {
			c{
				stops: []int{0, 1000}, back: []int{0}, blind: true, winner: oldDisks,
				hibernationFaults: faults{refuses: true},
			}.play,
			"drain.Fence", twoServe,
		},
		"packs vanish": {
			c{stops: together, winner: newNodes, hibernationFaults: faults{losesPack: true}}.play,
			"hibernation.Verify", "no generation has resumed",
		},
	}
}

func TestHibernation(t *testing.T)        { hibernations().check(t, checkCostly) }
func TestHibernationMutants(t *testing.T) { hibernations().catch(t) }

// TestHibernationCrashes crashes one process, or all old nodes too, before and after each durable step. The seed
// chooses how the nodes stop and who returns.
func TestHibernationCrashes(t *testing.T) {
	steps := []string{"suspend", "BEGIN", "pack", "part", "MANIFEST", "ENTERED", "RESUMED", "resume", "SEALED"}
	for i := range uint64(4 * len(steps)) {
		faults := hibernationFaults{crashAt: []string{"before ", "after "}[i%2] + steps[i/4], crashAll: i%4 >= 2}
		checkSeeds(t, fmt.Sprintf("%s, all %t", faults.crashAt, faults.crashAll), 1, func(round uint64) error {
			seed := 100*round + i
			r := rng{seed: mix(seed, 3232)}
			s := hibernationCase{stops: [][]int{together, inTurn}[r.intn(2)], hibernationFaults: faults}
			switch step := steps[i/4]; {
			case step == "resume":
				s.back, s.empty = together, 4000
			case step == "SEALED":
				s.back = []int{3000, 3000}
			case r.chance(50):
				s.back, s.empty = together, r.intn(300)
			}
			return s.play(seed)
		})
	}
}

// playRestarts restarts each node in turn, or scales in by two. Neither may begin a hibernation.
func playRestarts(seed uint64, nodes int) error {
	w := newSleepyWorld(seed, nodes, hibernationFaults{})
	defer w.close()
	time.Sleep(500 * time.Millisecond)
	if nodes > 4 {
		w.stop(nodes-2, 0, 0)
	}
	for i := range min(nodes, 3) {
		w.stop(i, 0)
		w.restart(i)
		time.Sleep(time.Second)
	}
	if w.recorded("ENTERED") || w.recorded("RESUMED") {
		return errors.New("the cluster hibernated")
	}
	return w.verify(w.old.nodes[0].current())
}

func TestRestartsDoNotHibernate(t *testing.T) {
	for _, nodes := range []int{2, 3, 5} {
		checkCostly(t, fmt.Sprint(nodes, " nodes"), func(seed uint64) error { return playRestarts(seed, nodes) })
	}
}

func TestRestartMutants(t *testing.T) {
	pair := func(seed uint64) error { return playRestarts(seed, 2) }
	catch(t, "any stop hibernates", "the cluster hibernated", pair, "drain.LastQuorum")
}
