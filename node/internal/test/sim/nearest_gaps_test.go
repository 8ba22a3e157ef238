package sim

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/member"
	"kai/node/internal/replication/replica"
	"kai/node/internal/storage/damage"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// These scenes have a replica miss writes in every way that it can notice.

const (
	staleAnswer  = "a replica that has missed writes answers alone"
	neverNearest = "a replica that has caught up does not answer alone"
)

// expectAlone requires that one replica answers a get through a node.
func (s *stage) expectAlone(node int, key, want string) error {
	gets := &s.node(node).Coordinator.Counters().NearestGets
	before := gets.Load()
	if err := s.node(node).nearestConn().expect(key, want, staleAnswer); err != nil {
		return err
	}
	if gets.Load() == before {
		return fmt.Errorf("%s: %s through node %d", neverNearest, key, node)
	}
	return nil
}

// kindsOfRecords are keys that are named after what node 0 holds when it has missed their last writes, and their true
// values. A read repairs its key, so each reader has its own.
func kindsOfRecords(reader int) (keys, values []string) {
	for _, kind := range []string{"overwritten", "expired", "tombstone", "absent", "deleted"} {
		keys = append(keys, fmt.Sprint(kind, reader))
	}
	return keys, []string{"new", "old", "new", "new", "miss"}
}

// throughGap makes a scene in which node 0 misses writes. It is the nearest replica of its own clients, and of those of
// node 3. gap must call write, and return once the node could answer wrongly.
func throughGap(gap func(s *stage, write func())) func(*stage) error {
	readers := []int{0, 3}
	return func(s *stage) error {
		for _, reader := range readers {
			keys, _ := kindsOfRecords(reader)
			brief := setOp(keys[1], "old")
			brief.Expiry = uint32(time.Now().Add(catchUp + 2*time.Second).Unix())
			s.node(0).nearestConn().do(setOp(keys[0], "old"), brief, setOp(keys[2], "old"),
				record.Op{Kind: record.Delete, Key: []byte(keys[2])}, setOp(keys[4], "old"))
		}
		time.Sleep(catchUp)
		if err := errors.Join(s.expectAlone(0, "key", "old"), s.expectAlone(3, "key", "old")); err != nil {
			return err
		}
		gap(s, func() {
			for _, reader := range readers {
				keys, _ := kindsOfRecords(reader)
				s.ask(s.t, 1, record.Op{Kind: record.Touch, Key: []byte(keys[1])})
				s.ask(s.t, 1, record.Op{Kind: record.Delete, Key: []byte(keys[4])})
				for _, key := range []string{keys[0], keys[2], keys[3]} {
					s.set(s.t, 1, key, "new")
				}
			}
			time.Sleep(3 * time.Second)
		})
		var err error
		for _, reader := range readers {
			keys, values := kindsOfRecords(reader)
			for i, key := range keys {
				err = errors.Join(err, s.node(reader).nearestConn().expect(key, values[i], staleAnswer))
			}
		}
		if err != nil {
			return err
		}
		s.delay(func(int, int, *message.Call) time.Duration { return 0 })
		s.repair(0, 1, 2)
		time.Sleep(catchUp)
		for _, reader := range readers {
			keys, values := kindsOfRecords(reader)
			for i, key := range keys {
				err = errors.Join(err, s.expectAlone(reader, key, values[i]))
			}
		}
		return err
	}
}

func whileDown(s *stage, write func()) {
	s.crash(0)
	write()
	s.start(0)
	time.Sleep(time.Second)
	s.tell(0, message.Request{Kind: message.Sums, Epoch: 1}) // as the first repair pass does
	time.Sleep(catchUp)
}

func whileCutOff(s *stage, write func()) {
	s.without(0, write)
	time.Sleep(catchUp)
}

// whileHalfCutOff leaves node 0 a quorum with node 2, while node 1 writes with the same node.
func whileHalfCutOff(s *stage, write func()) {
	s.lose(func(from, to int, _ *message.Call) bool { return from+to == 1 })
	write()
}

// pause stops the probes of node 0 for a while, and loses the writes that are sent to it meanwhile.
func (s *stage) pause(d time.Duration) {
	until := time.Now().Add(d)
	s.delay(func(from, to int, call *message.Call) time.Duration {
		if from == 0 && call.Kind == message.ReadMany && len(call.Key) > 0 {
			time.Sleep(time.Until(until))
		}
		if to == 0 && time.Now().Before(until) && (call.Kind == message.Accept || call.Kind == message.Mutate) {
			return forever
		}
		return 0
	})
}

// whilePaused has clients read before the node's own tasks run again.
func whilePaused(s *stage, write func()) {
	s.pause(4 * time.Second)
	write()
}

func afterAPause(s *stage, write func()) {
	whilePaused(s, write)
	time.Sleep(catchUp)
}

// oneWayCut breaks the link from node 1 to node 0, but not the link back.
func oneWayCut() (func(*Config), func(*stage) error) {
	var broken atomic.Bool
	change := func(cfg *Config) {
		withSpareNode(cfg)
		broken.Store(false)
		adjust(cfg, func(inc *incarnation, o *replica.Options) {
			reaches := o.Reaches
			o.Reaches = func(id ring.NodeID) bool {
				return reaches(id) && !(broken.Load() && inc.index == 1 && id == nodeID(0))
			}
		})
	}
	return change, throughGap(func(s *stage, write func()) {
		s.lose(func(from, to int, _ *message.Call) bool { return from == 1 && to == 0 && broken.Load() })
		broken.Store(true)
		write()
		broken.Store(false)
	})
}

// flushedAndWrittenAgain leaves a replica with a flushed record of a key that is live.
func flushedAndWrittenAgain(s *stage) error {
	must(s.node(0).Keys.FlushAll(s.t.Context(), 0))
	s.without(2, func() {
		s.set(s.t, 0, "key", "new")
		time.Sleep(3 * time.Second)
	})
	time.Sleep(catchUp)
	return s.node(2).nearestConn().expect("key", "new", staleAnswer)
}

func diskRefuses(s *stage) error {
	s.disks[2].busy.Store(true)
	s.set(s.t, 0, "key", "new")
	time.Sleep(100 * time.Millisecond)
	s.disks[2].busy.Store(false)
	time.Sleep(catchUp)
	return s.node(2).nearestConn().expect("key", "new", staleAnswer)
}

// ownReplicaRefuses has the coordinator's own replica refuse a write that the others accept. It gets no hint.
func ownReplicaRefuses(s *stage) error {
	s.newRival().prepare(0)
	s.set(s.t, 0, "key", "new")
	time.Sleep(catchUp)
	return s.node(0).nearestConn().expect("key", "new", staleAnswer)
}

// hintWithoutRecord lets a replica hear of a write that it cannot fetch yet.
func hintWithoutRecord(s *stage) error {
	s.lose(func(from, to int, call *message.Call) bool {
		return to == 2 && call.Kind == message.Accept ||
			from == 2 && call.Kind == message.ReadMany && len(call.Key) == 0
	})
	s.set(s.t, 0, "key", "new")
	time.Sleep(catchUp)
	return s.node(2).nearestConn().expect("key", "new", staleAnswer)
}

// damageable is a volume that reports damage when it is told to. Its records are intact.
type damageable struct {
	stagedVolume
	report func(ring.Partition, damage.Kind)
}

func (d *damageable) WatchDamage(report func(ring.Partition, damage.Kind)) { d.report = report }
func (*damageable) HasLost(ring.Partition) bool                            { return false }
func (*damageable) DiscardDamage(ring.Partition) error                     { return nil }
func (*damageable) AcceptContents(ring.Partition) error                    { return nil }

func (*damageable) ScanRemains(ring.Partition, []byte, func(_, _ []byte) bool, func(_, _ []byte) error) error {
	return errors.ErrUnsupported
}

// briefDamage ends between two probes. The replica has refused a write meanwhile.
func briefDamage() (func(*Config), func(*stage) error) {
	disk := new(damageable)
	change := func(cfg *Config) {
		adjust(cfg, func(inc *incarnation, o *replica.Options) {
			if inc.index == 2 {
				disk.stagedVolume = o.Storage.(stagedVolume)
				o.Storage = disk
			}
		})
		adjust(cfg, func(_ *incarnation, task *member.Task) {
			if task.Name == "healing" {
				task.Run = nil
			}
		})
	}
	return change, func(s *stage) error {
		disk.report(0, damage.Lost)
		s.set(s.t, 0, "key", "new")
		time.Sleep(10 * time.Millisecond)
		must(s.node(2).Replica.Recheck(0))
		return s.node(2).nearestConn().expect("key", "new", staleAnswer)
	}
}

// memberIsGone requires that a quorum returns to nearest reads without its third member.
func memberIsGone(s *stage) error {
	s.crash(2)
	s.set(s.t, 0, "key", "new")
	time.Sleep(2 * catchUp)
	return errors.Join(s.expectAlone(0, "key", "new"), s.expectAlone(1, "absent", "miss"))
}

// idleClusterOnlyProbes requires that replicas that have caught up compare nothing.
func idleClusterOnlyProbes(s *stage) error {
	var probes, others atomic.Int32
	s.lose(func(_, _ int, call *message.Call) bool {
		if call.Kind == message.ReadMany {
			probes.Add(1)
		} else if call.Kind == message.Sums {
			others.Add(1)
		}
		return false
	})
	time.Sleep(10 * time.Second)
	if probes.Load() != 60 || others.Load() != 0 {
		return fmt.Errorf("three idle nodes send %d probes and %d comparisons in 10 s", probes.Load(), others.Load())
	}
	return nil
}

// largeRemoteValues do not fit into one reply, so some are read by messages of their own.
func largeRemoteValues(s *stage) error {
	var gets []record.Op
	for k := range 3 {
		s.set(s.t, 0, fmt.Sprint("large", k), string(make([]byte, 200<<10)))
		gets = append(gets, record.Op{Key: fmt.Append(nil, "large", k)})
	}
	time.Sleep(100 * time.Millisecond)
	for range 50 { // the node learns the usual latency, so that it does not hedge
		s.node(3).nearestConn().see("key")
		time.Sleep(5 * time.Millisecond)
	}
	alone := &s.node(3).Coordinator.Counters().NearestGets
	before := alone.Load()
	if s.node(3).nearestConn().do(gets...); alone.Load()-before != 3 {
		return fmt.Errorf("%s: %d of 3 large values", neverNearest, alone.Load()-before)
	}
	return nil
}
