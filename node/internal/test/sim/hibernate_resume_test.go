package sim

import (
	"context"
	"errors"
	"fmt"
	"path"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"gocloud.dev/blob"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/load"
	gossip "kai/node/internal/cluster/membership"
	"kai/node/internal/lifecycle/resume"
	"kai/node/internal/member"
)

const resumePatience = 6 * time.Second

// resumeWorld is a hibernated cluster and the provisional clusters that try to resume it.
type resumeWorld struct {
	*sleepyWorld
	candidates []*candidate
}

// candidate is a provisional cluster.
type candidate struct {
	*Cluster
	founders []*founder
	atStep   stepFunc // may be nil
}

// stepFunc is called at each step of a node: "load", or "before" or "after" and the name of a written object.
type stepFunc func(ctx context.Context, c *candidate, node int, step string)

func (c *candidate) reach(ctx context.Context, node int, step string) {
	if c.atStep != nil {
		c.atStep(ctx, c, node, step)
	}
}

// founder is a node of a candidate, and its gossip, which a scenario controls exactly.
type founder struct {
	membership
	of *candidate

	loaded, cutOff, draining, hung atomic.Bool
	slowGossip                     atomic.Bool // it does not hear that other nodes have loaded
}

func (f *founder) SetSlot(uint16)      { f.loaded.Store(true) }
func (f *founder) SetDraining(on bool) { f.draining.Store(on) }
func (f *founder) dead() bool          { return !f.alive() }

// served reports whether the node's data path has opened.
func (f *founder) served() bool { return f.current() != nil }

// stop sends SIGTERM.
func (f *founder) stop() { go f.Drain.Stop(f.ctx, nil) }

func (f *founder) View() *ring.View {
	v := &ring.View{Self: f.id}
	for _, other := range f.of.founders {
		info := ring.NodeInfo{Node: ring.Node{ID: nodeID(other.index)}, Slot: -1}
		info.PeerAddr = string(info.ID) // gossip has told of it, so no founder waits for that
		info.Alive = other == f || !other.dead() && !other.cutOff.Load() && !f.cutOff.Load()
		info.Draining, info.Hung = other.draining.Load(), other.hung.Load()
		if other.loaded.Load() && (other == f || !f.slowGossip.Load()) {
			info.Slot = other.index
		}
		v.Nodes = append(v.Nodes, info)
	}
	return v
}

// kill destroys nodes with their disks.
func (c *candidate) kill(nodes ...int) {
	for _, i := range nodes {
		c.crash(i)
	}
}

// server returns a node if a majority of the candidate's nodes serve.
func (c *candidate) server() (inc *incarnation) {
	count := 0
	for i, f := range c.founders {
		if f.served() && !f.dead() {
			count, inc = count+1, c.nodes[i].current()
		}
	}
	if count <= len(c.founders)/2 {
		return nil
	}
	return inc
}

// afterHibernation adapts a scenario to check. flaky is the percentage of bucket requests that fail.
func afterHibernation(flaky int, scenario func(*resumeWorld) error) story {
	return func(seed uint64) error {
		w := &resumeWorld{sleepyWorld: newSleepyWorld(seed, 3, hibernationFaults{flaky: flaky})}
		defer w.close()
		time.Sleep(500 * time.Millisecond)
		w.stop(0, together...)
		return scenario(w)
	}
}

func (w *resumeWorld) close() {
	w.sleepyWorld.close()
	for _, c := range w.candidates {
		c.end()
	}
}

func (w *resumeWorld) ground() gossip.Ground {
	g, err := w.registry(&backup.Bucket{Bucket: w.shared}).Ground(w.ctx)
	must(err)
	return g
}

// propose starts a provisional cluster, if the registry invites one.
func (w *resumeWorld) propose(nodes int, before stepFunc) *candidate {
	g := w.ground()
	if !g.Provisional {
		return nil
	}
	cfg := stoppingConfig(w.old.seed+10+uint64(len(w.candidates)), nodes)
	cfg.Moving = false
	cfg.origin = origin{
		clusterID: fmt.Sprint("candidate", len(w.candidates)), generation: g.Generation + 1, begunFrom: g.Snapshot,
		provisional: true,
	}
	c, started := &candidate{atStep: before}, make(chan struct{})
	defer close(started)
	adjust(&cfg, func(inc *incarnation, o *member.Options) {
		f := &founder{membership: membership{inc}, of: c}
		c.founders = append(c.founders, f)
		o.Membership, o.Bucket = f, w.bucketOf(f)
	})
	adjust(&cfg, func(_ *incarnation, t *member.Task) {
		if run := t.Run; run != nil { // a view lists all nodes, and a step may destroy any of them
			t.Run = func(ctx context.Context) error { <-started; return run(ctx) }
		}
	})
	adjust(&cfg, func(_ *incarnation, o *load.Options) { o.Retry = 100 * time.Millisecond })
	adjust(&cfg, func(inc *incarnation, o *resume.Options) {
		load := o.Load
		o.Poll, o.Patience = 300*time.Millisecond, resumePatience
		o.Load = func(ctx context.Context) error {
			c.reach(ctx, inc.index, "load")
			return load(ctx)
		}
	})
	c.Cluster = NewCluster(cfg)
	w.candidates = append(w.candidates, c)
	return c
}

// bucketOf returns a founder's handle of the bucket, whose writes are steps.
func (w *resumeWorld) bucketOf(f *founder) bucketHandle {
	return bucketHandle(opener(tapped(w.shared, func(call bucketCall) error {
		switch object := path.Base(call.key); {
		case f.cutOff.Load():
			return errBucketFault
		case call.done:
			f.of.reach(f.ctx, f.index, "after "+object)
		case call.write:
			f.of.reach(f.ctx, f.index, "before "+object)
		}
		return w.tap(f.ctx, call, nil)
	})))
}

// await polls a condition in virtual time.
func await(what string, ok func() bool) error {
	for since := time.Now(); !ok(); time.Sleep(50 * time.Millisecond) {
		if time.Since(since) > 5*resumePatience {
			return errors.New("timed out: " + what)
		}
	}
	return nil
}

// resumedBy checks that c serves every acknowledged write, and that no other candidate has ever served.
func (w *resumeWorld) resumedBy(c *candidate) error {
	if c == nil {
		return errors.New("empty nodes cannot resume without an operator")
	}
	if err := await("empty nodes resume", func() bool { return c.server() != nil }); err != nil {
		return err
	}
	return errors.Join(w.verify(c.server()), w.onlyServer(c))
}

// onlyServer checks that the live nodes of all other candidates give up without serving.
func (w *resumeWorld) onlyServer(winner *candidate) error {
	for _, c := range w.candidates {
		for _, f := range c.founders {
			err := await("a loser gives up", func() bool { return c == winner || f.dead() || f.served() })
			if c != winner && f.served() {
				return fmt.Errorf("%s serves although it has lost", c.founding.ClusterID)
			} else if err != nil {
				return err
			}
		}
	}
	return nil
}

// hold returns a step function that blocks all nodes at one step until release is called.
func (w *resumeWorld) hold(at string) (before stepFunc, reached func() bool, release func()) {
	var there, released atomic.Bool
	return func(ctx context.Context, _ *candidate, _ int, step string) {
		for step == at && !released.Load() && beat.Sleep(ctx, 10*time.Millisecond) {
			there.Store(true)
		}
	}, there.Load, func() { released.Store(true) }
}

// crashes destroys some nodes of a resume when the first reaches a step. Later empty nodes must resume.
func (w *resumeWorld) crashes(nodes, victims int, at string) error {
	var once sync.Once
	var crashed atomic.Bool
	first := w.propose(nodes, func(_ context.Context, c *candidate, node int, step string) {
		if step == at {
			once.Do(func() {
				for k := range victims { // the node at the step is among them
					c.kill((node + k) % nodes)
				}
				crashed.Store(true)
			})
		}
	})
	if err := await("a node reaches the step", crashed.Load); err != nil {
		return err
	}
	if victims <= (nodes-1)/2 {
		return w.resumedBy(first)
	}
	if err := w.onlyServer(nil); err != nil { // empty nodes wait for as long as a survivor is in sight
		return err
	}
	return w.resumedBy(w.propose(3, nil))
}

// slowRival pauses a resume at a step until another has finished.
func (w *resumeWorld) slowRival(at string) error {
	before, reached, release := w.hold(at)
	w.propose(1, before)
	if err := await("the first cluster reaches the step", reached); err != nil {
		return err
	}
	second := w.propose(3, nil)
	if err := await("the second cluster serves", func() bool { return second.server() != nil }); err != nil {
		return err
	}
	release()
	return w.resumedBy(second)
}

// oldDisksReturn starts the old nodes while empty ones load. With again, they then hibernate a second time.
func (w *resumeWorld) oldDisksReturn(again bool) error {
	var stalled atomic.Bool
	stalled.Store(true)
	c := w.propose(3, func(ctx context.Context, c *candidate, node int, step string) {
		c.founders[node].cutOff.Store(step == "load" && again) // so that it misses the first resume
		for step == "load" && stalled.Load() && beat.Sleep(ctx, 10*time.Millisecond) {
		}
		c.founders[node].cutOff.Store(false)
	})
	time.Sleep(2 * time.Second)
	for i := range 3 {
		w.restart(i)
	}
	inc := w.serving(20 * time.Second)
	if inc == nil {
		return errors.New("the old disks are unusable although no load has succeeded")
	}
	if !again {
		return errors.Join(w.verify(inc), w.onlyServer(nil))
	}
	time.Sleep(time.Second)
	w.stop(0, together...)
	stalled.Store(false)
	if err := w.onlyServer(nil); err != nil {
		if inc := c.server(); inc != nil {
			err = errors.Join(err, w.verify(inc))
		}
		return err
	}
	return w.resumedBy(w.propose(3, nil))
}

// cutOffOnceRegistered separates the nodes from each other and from the bucket at the moment of the registration.
func (w *resumeWorld) cutOffOnceRegistered() error {
	var once sync.Once
	cut := func(c *candidate, on bool) {
		for _, f := range c.founders {
			f.cutOff.Store(on)
		}
	}
	c := w.propose(3, func(_ context.Context, c *candidate, _ int, step string) {
		if step == "after FOUNDED" {
			once.Do(func() { cut(c, true) })
		}
	})
	time.Sleep(3 * resumePatience)
	cut(c, false)
	return w.resumedBy(c)
}

// olderRival races a provisional cluster against empty nodes that take over before they load.
func (w *resumeWorld) olderRival() error {
	before, reached, release := w.hold("before FOUNDED")
	w.propose(3, before)
	if err := await("the provisional cluster has loaded", reached); err != nil {
		return err
	}
	f := w.old.founding
	f.ClusterID, f.Generation, f.Snapshot = "older", 2, w.ground().Snapshot
	_, err := w.registry(&backup.Bucket{Bucket: w.shared}).Claim(w.ctx, f)
	release()
	return errors.Join(err, w.onlyServer(nil))
}

// operatorSeals ends the hibernated generation with another snapshot while empty nodes load.
func (w *resumeWorld) operatorSeals() error {
	before, reached, release := w.hold("before RESUMED")
	w.propose(3, before)
	if err := await("the provisional cluster has loaded", reached); err != nil {
		return err
	}
	old := w.old.founding
	_, err := backup.Seal(w.ctx, &backup.Bucket{Bucket: w.shared}, old.Name,
		backup.Sealed{Generation: old.Generation, Cluster: old.ClusterID, Snapshot: "older", Lost: true})
	release()
	return errors.Join(err, w.onlyServer(nil))
}

// damagedAfterTakeOver loses the packs once the old generation is sealed. Its successor must then be registered before
// its load, or an operator would have no generation to seal with another snapshot.
func (w *resumeWorld) damagedAfterTakeOver() error {
	if err := w.takeOver(w.ctx, &backup.Bucket{Bucket: w.shared}); err != nil {
		return err
	}
	intact := w.ground()
	w.deletePacks()
	if damaged := w.ground(); !intact.Provisional || damaged.Provisional || !damaged.TakenOver {
		return fmt.Errorf("the registry says %+v, and with damage %+v", intact, damaged)
	}
	return nil
}

// loneOldNode corrupts the snapshot and starts one old node. The others return after it would have taken over.
func (w *resumeWorld) loneOldNode() error {
	packs, _, err := w.shared.ListPage(w.ctx, blob.FirstPageToken, 1000, &blob.ListOptions{Prefix: "packs/"})
	must(err)
	for _, pack := range packs {
		must(w.shared.WriteAll(w.ctx, pack.Key, make([]byte, pack.Size), nil))
	}
	w.restart(0)
	time.Sleep(12 * time.Second)
	if w.recorded("RESUMED") {
		return errors.New("one old node has decided the hibernation, although its snapshot is corrupt")
	}
	w.restart(1)
	w.restart(2)
	inc := w.serving(20 * time.Second)
	if inc == nil {
		return errors.New("the old nodes have not resumed")
	}
	return w.verify(inc)
}

var resumes = tales{
	"old disks return during the load": {
		afterHibernation(0, func(w *resumeWorld) error { return w.oldDisksReturn(false) }),
		"resume.LoadFirst", "the old disks are unusable",
	},
	"a second hibernation during the load": {
		afterHibernation(0, func(w *resumeWorld) error { return w.oldDisksReturn(true) }),
		"hibernation.SameSnapshot", "serves although it has lost",
	},
	"cut off once registered": {
		afterHibernation(0, (*resumeWorld).cutOffOnceRegistered), "resume.AskFirst", "timed out: empty nodes resume",
	},
	"older release": {
		afterHibernation(0, (*resumeWorld).olderRival), "resume.Win", "serves although it has lost",
	},
	"an operator seals":      {play: afterHibernation(0, (*resumeWorld).operatorSeals)},
	"damaged after takeover": {play: afterHibernation(0, (*resumeWorld).damagedAfterTakeOver)},
	"flaky bucket": {
		play: afterHibernation(10, func(w *resumeWorld) error { return w.resumedBy(w.propose(3, nil)) }),
	},
	"a survivor makes way": {
		afterHibernation(0, func(w *resumeWorld) error { return w.crashes(3, 2, "load") }),
		"resume.GiveUp", "timed out: a loser gives up",
	},
	"a lone old node reads before it takes over": {
		afterHibernation(0, (*resumeWorld).loneOldNode), "drain.ReadFirst", "one old node has decided",
	},
}

func TestResume(t *testing.T)        { resumes.check(t, checkCostly) }
func TestResumeMutants(t *testing.T) { resumes.catch(t) }

// TestResumeSteps pauses a resume, or destroys some of its nodes, at each step.
func TestResumeSteps(t *testing.T) {
	steps := []string{"load", "before RESUMED", "after RESUMED", "before SEALED", "after SEALED", "before FOUNDED"}
	for i, at := range steps {
		for name, play := range map[string]func(*resumeWorld) error{
			"slow rival": func(w *resumeWorld) error { return w.slowRival(at) },
			"1 of 1 die": func(w *resumeWorld) error { return w.crashes(1, 1, at) },
			"1 of 3 die": func(w *resumeWorld) error { return w.crashes(3, 1, at) },
			"3 of 3 die": func(w *resumeWorld) error { return w.crashes(3, 3, at) },
		} {
			checkSeeds(t, name+", "+at, 1, func(round uint64) error {
				return afterHibernation(0, play)(100*round + uint64(i))
			})
		}
	}
}
