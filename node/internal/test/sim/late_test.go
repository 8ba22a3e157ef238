package sim

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/clock"
	"kai/node/internal/replication/session"
	"kai/node/record"
)

// lateScenarios are part of TestSim. Their requests wait in sockets, and their wall clocks jump.
func lateScenarios() (all []Scenario) {
	for _, s := range []Scenario{
		base("cuts and restarts"),
		with(base("keys that come and go"), func(s *Scenario) { s.Load.Conditional, s.Load.Expiring = true, true }),
		with(base("zones, touches"), func(s *Scenario) { touching(s); s.Config.zones = 3 }),
		with(base("partitions move"), moving),
		with(base("purge"), purging),
		with(base("flush_all"), flushing),
	} {
		s.Name = "late writes, " + s.Name
		s.Config.heartbeat, s.Config.Faults = 25*time.Millisecond, Faults{Drop: 1, Duplicate: 2, Slow: 3, Doubt: 5}
		s.Load.unread, s.Load.Keys = 300*time.Millisecond, 1
		s.Trouble.Pauses, s.Trouble.Jumps = true, s.Config.FlushTick == 0 && s.Config.PurgeAge == 0
		all = append(all, s)
	}
	return all
}

// lateInput is a pipeline on the key "key" that has arrived at a node.
type lateInput struct {
	node                     int
	commands                 string // such as "set old, delete"
	closed, noreply, ordered bool
	hidden                   bool // later input hides the time of its arrival
}

// connect opens a session for in, whose input arrives now.
func (s *stage) connect(in lateInput) session.Session {
	arrived := clock.Now()
	client := session.Client{
		Arrival: func() (time.Duration, bool) { return arrived, in.noreply },
		Closed:  func() bool { return in.closed }, InOrder: func() bool { return in.ordered },
	}
	if in.hidden {
		client.Arrival = func() (time.Duration, bool) { return clock.Now(), in.noreply }
		client.HiddenArrival = func() time.Duration { return arrived }
	}
	return s.node(in.node).Admission.Open(client)
}

// receive notes the arrival of in, and returns the function that executes it and describes its results.
func (s *stage) receive(in lateInput) func() string {
	client := s.connect(in)
	return func() string {
		defer client.Close()
		var ops []record.Op
		for command := range strings.SplitSeq(in.commands, ", ") {
			name, value, _ := strings.Cut(command, " ")
			op := record.Op{Key: []byte("key"), Value: []byte(value), Delta: 1, Expiry: 4e9 + uint32(len(value))}
			for op.Kind.String() != name {
				op.Kind++
			}
			if op.Kind == record.CompareAndSwap {
				op.CAS = s.current().CAS
			}
			ops = append(ops, op)
		}
		results := make([]record.Result, len(ops))
		session.Complete(client, ops, results)
		var statuses []string
		for _, res := range results {
			statuses = append(statuses, res.Status.String())
		}
		return strings.Join(statuses, " ")
	}
}

// current reads the key through node 2.
func (s *stage) current() record.Result {
	results := make([]record.Result, 1)
	s.node(2).session().Execute([]record.Op{{Key: []byte("key")}}, results)
	return results[0]
}

const wrongOutcome = "the replies and the value are"

// outcome compares replies, an equals sign and the key's value with want.
func (s *stage) outcome(replies, want string) error {
	if got := replies + " = " + string(s.current().Value); got != want {
		return fmt.Errorf("%s %q, want %q", wrongOutcome, got, want)
	}
	return nil
}

// withWrongClocks plays a scene through each node, with that node's wall clock ahead of the others and behind them.
// The key holds 1 at first.
func withWrongClocks(change func(*Config), scene func(s *stage, node, other int) error) script {
	timed := func(cfg *Config) {
		cfg.heartbeat, cfg.Timeout = 250*time.Millisecond, 2*time.Second
		if change != nil {
			change(cfg)
		}
	}
	return func(t *testing.T) error {
		for node := range 2 {
			for _, skew := range []time.Duration{-4 * time.Second, 4 * time.Second} {
				err := onStage(timed, func(s *stage) error {
					s.nodes[node].skew.Store(int64(skew))
					s.receive(lateInput{node: node, commands: "set 1"})()
					time.Sleep(time.Second)
					return scene(s, node, node+1)
				})(t)
				if err != nil {
					return fmt.Errorf("through node %d, whose clock is off by %v: %w", node, skew, err)
				}
			}
		}
		return nil
	}
}

// inSocket has the input wait unread while another node carries out the newer commands.
func inSocket(in lateInput, newer, want string) script {
	return withWrongClocks(nil, func(s *stage, node, other int) error {
		in.node = node
		late := s.receive(in)
		time.Sleep(500 * time.Millisecond)
		s.receive(lateInput{node: other, commands: newer})()
		return s.outcome(late(), want)
	})
}

// bothLate has two writes wait, and carries them out in the order of their arrival.
func bothLate(s *stage, node, other int) error {
	first := s.receive(lateInput{node: other, commands: "set first", closed: true})
	time.Sleep(30 * time.Millisecond)
	second := s.receive(lateInput{node: node, commands: "set second", closed: true})
	time.Sleep(time.Second)
	return s.outcome(first()+" "+second(), "stored stored = second")
}

func twoLateDeletes(s *stage, node, other int) error {
	in := lateInput{node: node, commands: "delete"}
	first, second := s.receive(in), s.receive(in)
	time.Sleep(time.Second)
	s.receive(lateInput{node: other, commands: "set new"})()
	return s.outcome(first()+" "+second(), "deleted not_found = new")
}

// fillAndInvalidate has a delete miss, before or after the arrival of a set that then waits.
func fillAndInvalidate(deleteFirst bool, want string) script {
	return withWrongClocks(nil, func(s *stage, node, other int) error {
		s.remove(other)
		invalidate := s.receive(lateInput{node: other, commands: "delete"})
		time.Sleep(50 * time.Millisecond)
		fill := s.receive(lateInput{node: node, commands: "set old", closed: true})
		time.Sleep(50 * time.Millisecond)
		if !deleteFirst {
			invalidate = s.receive(lateInput{node: other, commands: "delete"})
		}
		return s.outcome(invalidate()+" "+fill(), want)
	})
}

// bothLateOnAnAbsentKey has a set and then a delete wait, and carries them out in the opposite order.
func bothLateOnAnAbsentKey(s *stage, node, other int) error {
	s.remove(other)
	fill := s.receive(lateInput{node: node, commands: "set old", closed: true})
	time.Sleep(500 * time.Millisecond)
	invalidate := s.receive(lateInput{node: node, commands: "delete"})
	time.Sleep(time.Second)
	return s.outcome(invalidate()+" "+fill(), "not_found unavailable = ")
}

// olderMissComesLast has a delete miss after a newer one. A set that arrived between them must still yield.
func olderMissComesLast(s *stage, node, other int) error {
	older := s.receive(lateInput{node: node, commands: "delete"})
	time.Sleep(100 * time.Millisecond)
	fill := s.receive(lateInput{node: node, commands: "set old", closed: true})
	time.Sleep(time.Second)
	s.receive(lateInput{node: other, commands: "delete"})()
	return s.outcome(older()+" "+fill(), "not_found stored = ")
}

// missWithoutTheCoordinator has a delete miss while the coordinator is away, which keeps its promise for the key.
func missWithoutTheCoordinator(s *stage, node, _ int) error {
	s.receive(lateInput{node: node, commands: "delete"})()
	fill := s.receive(lateInput{node: node, commands: "set old", closed: true})
	time.Sleep(500 * time.Millisecond)
	s.without(0, func() {
		s.node(2).Pace.Node(nodeID(0)).Far.Store(true) // a takeover from it would write a version
		s.patient(2)
		s.receive(lateInput{node: 2, commands: "delete"})()
	})
	time.Sleep(time.Second)
	if status := fill(); status != "unknown" { // the coordinator may have proposed it under its old promise
		return s.outcome(status, "unavailable = ")
	}
	return s.outcome("unknown", "unknown = ")
}

// missBesideAStoredSet has a delete miss while the only replica that has stored a set is away.
func missBesideAStoredSet(s *stage, _, _ int) error {
	s.receive(lateInput{node: 0, commands: "delete"})()
	var deleted string
	s.without(0, func() {
		s.receive(lateInput{node: 0, commands: "set old", closed: true})()
		s.node(2).Pace.Node(nodeID(0)).Far.Store(true) // a takeover from it would write a version
		s.patient(2)
		deleted = s.receive(lateInput{node: 2, commands: "delete"})()
	})
	time.Sleep(2 * time.Second)
	s.without(1, func() { s.current() }) // this read meets the set
	return s.outcome(deleted, "not_found = ")
}

// newerOriginIsGone leaves no reading that could prove the order.
func newerOriginIsGone(s *stage, node, _ int) error {
	beat.Sleep(s.t.Context(), s.heartbeat)
	time.Sleep(20 * time.Millisecond)
	late := s.receive(lateInput{node: node, commands: "set old", closed: true})
	time.Sleep(50 * time.Millisecond)
	s.receive(lateInput{node: 2, commands: "set new"})()
	s.crash(2)
	s.start(2)
	time.Sleep(time.Second)
	return s.outcome(late(), "stored = new")
}

// manyAwaitTheProof has a pipeline of late sets run before the next reading of the clocks. One wait must serve all.
func manyAwaitTheProof(s *stage, node, other int) error {
	const keys = 50
	onEachKey := func(client session.Session, kind record.OpKind, value string) []record.Result {
		ops, results := make([]record.Op, keys), make([]record.Result, keys)
		for i := range ops {
			ops[i] = record.Op{Kind: kind, Key: fmt.Appendf(nil, "key-%d", i), Value: []byte(value)}
		}
		session.Complete(client, ops, results)
		return results
	}
	late := s.connect(lateInput{node: node})
	defer late.Close()
	var newer session.Session
	s.without(node, func() {
		time.Sleep(500 * time.Millisecond)
		newer = s.connect(lateInput{node: other})
		onEachKey(newer, record.Set, "new")
	})
	defer newer.Close()
	replies := onEachKey(late, record.Set, "old")
	for i, res := range onEachKey(newer, record.Get, "") {
		if replies[i].Status != record.Stored || string(res.Value) != "new" {
			return fmt.Errorf("%s %v and %q for key %d", wrongOutcome, replies[i].Status, res.Value, i)
		}
	}
	return nil
}

// usesItsToken has a set yield, and its client use the token. That must be older than the value's.
func usesItsToken(s *stage, node, other int) error {
	late := s.connect(lateInput{node: node})
	defer late.Close()
	time.Sleep(500 * time.Millisecond)
	s.receive(lateInput{node: other, commands: "set new"})()
	store := func(kind record.OpKind, mode record.Mode, token record.Version, value string) record.Result {
		results := make([]record.Result, 1)
		op := record.Op{Kind: kind, Mode: mode, CAS: token, Key: []byte("key"), Value: []byte(value)}
		session.Complete(late, []record.Op{op}, results)
		return results[0]
	}
	token := store(record.Set, record.Describe, 0, "old").CAS
	plain := store(record.CompareAndSwap, 0, token, "blind")
	invalidating := store(record.CompareAndSwap, record.Invalidate, token, "stale")
	return s.outcome(plain.Status.String()+" "+invalidating.Status.String(), "exists stored = stale")
}

// alreadyRunning holds up all messages of a node that has begun a set, so that the set is retried or forwarded late.
func alreadyRunning(s *stage, node, other int) error {
	s.net.hold(node, 1200*time.Millisecond)
	var running sync.WaitGroup
	var replies string
	running.Go(func() { replies = s.receive(lateInput{node: node, commands: "set old"})() })
	time.Sleep(300 * time.Millisecond)
	s.receive(lateInput{node: other, commands: "set new"})()
	running.Wait()
	time.Sleep(3 * time.Second)
	return s.outcome(replies, "stored = new")
}

// missedByTheCoordinator leaves the evidence only at the other two replicas.
func missedByTheCoordinator(s *stage, node, _ int) error {
	late := s.receive(lateInput{node: node, commands: "set old"})
	time.Sleep(500 * time.Millisecond)
	s.without(0, func() { s.receive(lateInput{node: 2, commands: "set new"})() })
	s.repair(0)
	time.Sleep(time.Second)
	return s.outcome(late(), "stored = new")
}

// afterASuspension has the monotonic clock of node 1 stand still for five seconds. Its next write looks that much older
// to the coordinator, but follows an acknowledged one.
func afterASuspension(s *stage, _, _ int) error {
	s.node(1).unsuspended.Store(int64(5 * time.Second))
	time.Sleep(10 * time.Second)
	s.net.setCut(1, 0, true)
	time.Sleep(5 * time.Second)
	s.receive(lateInput{node: 0, commands: "set first"})()
	time.Sleep(50 * time.Millisecond)
	s.node(1).unsuspended.Store(0)
	s.net.setCut(1, 0, false)
	s.patient(1)
	return s.outcome(s.receive(lateInput{node: 1, commands: "set second", closed: true})(), "stored = second")
}

func lateScripts() map[string]scriptedTale {
	open := func(commands string) lateInput { return lateInput{commands: commands} }
	closed := func(commands string) lateInput { return lateInput{commands: commands, closed: true} }
	hidden := func(closed bool) lateInput {
		return lateInput{commands: "set old", closed: closed, hidden: true}
	}
	tale := func(play script, mutant string) scriptedTale { return scriptedTale{play, mutant, wrongOutcome} }
	run := lateInput{commands: "set a, set b, set c, set d", ordered: true}
	yielding := lateInput{commands: "set old, touch", ordered: true}
	left := lateInput{commands: "replace a, touch", ordered: true, closed: true}
	quiet := lateInput{commands: "set old", noreply: true}
	return map[string]scriptedTale{
		"set before set":       tale(inSocket(closed("set old"), "set new", "stored = new"), "late.Yield"),
		"set before delete":    tale(inSocket(open("set old"), "delete", "stored = "), ""),
		"set before set, incr": tale(inSocket(open("set old"), "set 5, incr, touch", "stored = 6"), ""),
		"delete before set":    tale(inSocket(open("delete"), "set new", "deleted = new"), ""),
		"delete before add":    tale(inSocket(open("delete"), "delete, add new", "not_found = new"), ""),
		"a pipeline":           tale(inSocket(open("delete, set a, set b"), "set c", "deleted stored stored = c"), ""),
		"an ordered run":       tale(inSocket(run, "set new", "stored stored stored stored = new"), "late.Ordered"),
		"a yield in a batch":   tale(inSocket(yielding, "set new", "stored touched = new"), "late.OrderedYield"),
		"an abandoned batch":   tale(inSocket(left, "set b", "unavailable touched = b"), "late.OrderedClosed"),
		"two deletes":          tale(withWrongClocks(nil, twoLateDeletes), "late.OneDelete"),
		"already running":      tale(withWrongClocks(nil, alreadyRunning), "late.Yield"),
		"evidence elsewhere":   tale(withWrongClocks(nil, missedByTheCoordinator), "late.Prepare"),
		"a delete that misses": tale(fillAndInvalidate(false, "not_found unavailable = "), "late.Missed"),
		"a late delete misses": tale(withWrongClocks(nil, bothLateOnAnAbsentKey), ""),
		"an older miss last":   tale(withWrongClocks(nil, olderMissComesLast), "late.LastMark"),
		"a miss elsewhere":     tale(withWrongClocks(nil, missWithoutTheCoordinator), "late.Tombstone"),
		"a miss beside a set":  tale(withWrongClocks(nil, missBesideAStoredSet), "late.Tombstone"),
		"an abandoned replace": tale(inSocket(closed("replace a"), "set b", "unavailable = b"), "late.Conditional"),
		"an abandoned add":     tale(inSocket(closed("add old"), "delete", "unavailable = "), "late.Conditional"),
		"a hidden arrival":     tale(inSocket(hidden(true), "set new", "unavailable = new"), "late.Guessed"),
		"without a proof":      tale(withWrongClocks(nil, newerOriginIsGone), "late.Trust"),
		"many await the proof": tale(withWrongClocks(nil, manyAwaitTheProof), "late.SharedWait"),
		"an older token":       tale(withWrongClocks(nil, usesItsToken), "late.Token"),
		"cas, client closed":   tale(inSocket(closed("set old"), "cas new", "unavailable = new"), ""),

		"not to a cas while open": tale(inSocket(open("set old"), "cas new", "stored = old"), "late.Open"),
		"no replace while open":   tale(inSocket(open("replace old"), "set new", "stored = old"), ""),
		"no replace that misses":  tale(inSocket(closed("replace old"), "delete", "not_stored = "), ""),
		"no add that finds":       tale(inSocket(closed("add old"), "set new", "not_stored = new"), ""),
		"no replace without news": tale(inSocket(closed("replace old"), "get", "stored = old"), ""),
		"not hidden while open":   tale(inSocket(hidden(false), "set new", "stored = old"), ""),
		"not hidden without news": tale(inSocket(hidden(true), "get", "stored = old"), ""),
		"not to a read":           tale(inSocket(closed("set a, set b"), "get", "stored stored = b"), ""),
		"not to a modification":   tale(inSocket(closed("set old"), "incr, append 0, touch", "stored = old"), ""),
		"not to an older write":   tale(withWrongClocks(nil, bothLate), "late.WallClock"),
		"not after a suspension":  tale(withWrongClocks(nil, afterASuspension), "late.Proof"),
		"not to an older miss":    tale(fillAndInvalidate(true, "not_found stored = old"), ""),
		"not with noreply":        tale(inSocket(quiet, "set new", "stored = old"), ""),
		"no incr or append":       tale(inSocket(closed("incr, append 0"), "set 5", "counted stored = 60"), ""),
		"not before its own incr": tale(inSocket(closed("incr, set 9"), "set 5", "counted stored = 9"), "late.Own"),
		"not before its own get":  tale(inSocket(open("get, set 9"), "set 5", "found stored = 9"), "late.Own"),
	}
}

func TestLateWrites(t *testing.T) {
	for name, tale := range lateScripts() {
		t.Run(name, func(t *testing.T) { checkScript(t, tale.play) })
	}
}

func TestLateWriteMutants(t *testing.T) {
	for name, tale := range lateScripts() {
		if tale.mutant != "" {
			t.Run(name, func(t *testing.T) { catchScript(t, tale.symptom, tale.play, tale.mutant) })
		}
	}
}
