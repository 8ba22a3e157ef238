package sim

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/member"
	"kai/node/internal/replication/quorum"
	"kai/node/internal/replication/session"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// These scenes arrange races that few random histories contain.

// addAfterARivalsDelete has node 0 miss the deletion of a key that it wrote last.
func (s *stage) addAfterARivalsDelete() error {
	s.set(s.t, 0, "key", "old")
	s.without(0, func() { s.remove(1) })
	if status := s.once(0, record.Add, "new"); status != record.Stored {
		return fmt.Errorf("the add of a deleted key returns %v", status)
	}
	return nil
}

// replaceOnAMinority has a replace build on a value that only node 1 has, and reach only node 1. Its retry finds no
// value at the other two.
func (s *stage) replaceOnAMinority() error {
	if !s.newRival().accept("minority", 1) {
		s.t.Fatal("node 1 refuses the rival's value")
	}
	time.Sleep(time.Millisecond)
	s.separate([]int{2}, true)
	s.atStamps(func(n int32) {
		switch n {
		case afterPrepare:
			s.separate([]int{2}, false)
			s.newRival().prepare(0, 2)
		case beforeRetry:
			time.Sleep(10 * time.Millisecond)
			s.separate([]int{1}, true)
		}
	})
	if status := s.once(0, record.Replace, "replaced"); status != record.NotStored {
		s.t.Fatalf("the replace returns %v", status)
	}
	s.separate([]int{1}, false)
	s.separate([]int{2}, true)
	if s.finds(0, "key") {
		return errors.New("a replace that was not stored has taken effect")
	}
	return nil
}

// restartAfterAPromise restarts node 2 between the prepare and the accept of an add. An earlier rival's add then
// reaches it.
func (s *stage) restartAfterAPromise() error {
	earlier := s.newRival()
	earlier.prepare(1, 2)
	time.Sleep(time.Millisecond)
	s.separate([]int{1}, true)
	var chosen atomic.Bool
	s.atStamps(func(n int32) {
		if n == afterPrepare {
			s.crash(2)
			s.start(2)
			time.Sleep(10 * time.Millisecond)
			chosen.Store(earlier.accept("first", 1, 2))
		}
	})
	if status := s.once(0, record.Add, "second"); status != record.Stored {
		s.t.Fatalf("the add returns %v", status)
	}
	if chosen.Load() {
		return errors.New("two adds have succeeded")
	}
	return nil
}

// promisingWidely has node 0 ask for the whole partition at its first prepare and no sooner, and remember only four
// writes.
func promisingWidely(cfg *Config) {
	adjust(cfg, func(_ *incarnation, t *member.Task) {
		if t.Name == "promises" {
			t.Run = nil
		}
	})
	adjust(cfg, func(inc *incarnation, o *quorum.Options) {
		if inc.index == 0 {
			o.WideAfter, o.StickyKeys = 1, 4
		}
	})
}

func (s *stage) widen() {
	s.set(s.t, 0, "other", "value")
	time.Sleep(500 * time.Millisecond)
	if s.node(0).Coordinator.Counters().Wides.Load() != 1 {
		s.t.Fatal("node 0 has not asked for the partition")
	}
}

// addWhereReplicasDiffer has node 0 miss a key, and then get a promise of its partition.
func (s *stage) addWhereReplicasDiffer() error {
	s.without(0, func() { s.set(s.t, 1, "key", "first") })
	s.widen()
	if status := s.once(0, record.Add, "second"); status != record.NotStored {
		return fmt.Errorf("the add of an existing key returns %v", status)
	}
	return nil
}

// setTwiceUnderOnePromise leaves node 0 no trace of its first write: its disk refuses it, and others displace it from
// the sticky table.
func (s *stage) setTwiceUnderOnePromise() error {
	s.widen()
	s.disks[0].busy.Store(true)
	s.set(s.t, 0, "key", "first")
	s.disks[0].busy.Store(false)
	for i := range 4 {
		s.set(s.t, 0, fmt.Sprint("other", i), "value")
	}
	s.set(s.t, 0, "key", "second")
	s.crash(0)
	return s.reads(s.t, 1, "key", "second")
}

// outlastHolds delays the first write of an ordered batch until its holds have ended, while a client reads.
func (s *stage) outlastHolds() error {
	s.delay(func(from, to int, call *message.Call) time.Duration {
		if from == 1 && to == 0 {
			return forever
		}
		if call.Kind == message.Accept && call.Hold && string(call.Key) == "key0" {
			return s.Timeout / 2
		}
		return 0
	})
	ops, results := make([]record.Op, session.MinOrdered), make([]record.Result, session.MinOrdered)
	for i := range ops {
		ops[i] = record.Op{Kind: record.Set, Key: fmt.Append(nil, "key", i)}
	}
	writer := s.node(0).Admission.Open(session.Client{InOrder: func() bool { return true }})
	defer writer.Close()
	var writing sync.WaitGroup
	writing.Go(func() { writer.Execute(ops, results) })
	time.Sleep(50 * time.Millisecond)
	later, earlier := s.finds(1, "key1"), s.finds(1, "key0")
	writing.Wait()
	if !later || earlier {
		s.t.Fatalf("the reader has found the later key: %t, and the earlier one: %t", later, earlier)
	}
	if results[0].Status == record.Stored && results[1].Status == record.Stored {
		return errors.New(outOfOrder)
	}
	return nil
}

// readDuringAWrite reads a write from node 1 before its sum has it, and then asks node 1 to confirm the older value.
func (s *stage) readDuringAWrite() error {
	s.set(s.t, 0, "key", "old")
	time.Sleep(time.Second)
	s.disks[1].late.Store(true)
	var writing sync.WaitGroup
	defer writing.Wait()
	s.without(2, func() {
		writing.Go(func() { s.once(0, record.Set, "new") })
		time.Sleep(300 * time.Millisecond)
		s.want(s.t, 1, "key", "new")
	})
	s.crash(0)
	time.Sleep(time.Second) // node 2 knows that, so its first choice is node 1
	return s.reads(s.t, 2, "key", "new")
}

// readAfterAMissedWrite has node 2 read its own outdated value. Node 1 has the newer one only on its disk, so it
// answers with its sum.
func (s *stage) readAfterAMissedWrite() error {
	s.set(s.t, 0, "key", "old")
	s.without(2, func() { s.set(s.t, 0, "key", "new") })
	time.Sleep(time.Second)
	s.crash(0)
	time.Sleep(time.Second) // node 2 knows that, so its first choice is node 1
	return s.reads(s.t, 2, "key", "new")
}

// replaceAMissedValue sends a write without a prepare to node 1, which lacks the value that the write says it replaces.
func (s *stage) replaceAMissedValue() error {
	if !s.newRival().accept("missed", 0, 2) {
		s.t.Fatal("nodes 0 and 2 refuse the rival's value")
	}
	s.without(1, s.widen)
	time.Sleep(time.Second)
	rounds := &s.node(0).Coordinator.Counters().WideRounds
	before := rounds.Load()
	s.set(s.t, 0, "key", "new")
	time.Sleep(time.Second)
	if rounds.Load() == before || s.nodes[1].disk.copyRecords()["key"] == nil {
		s.t.Fatal("node 1 has not accepted a write under the promise of the partition")
	}
	counters := map[string]uint64{}
	if fault := s.wrongSum(counters); fault != "" {
		return errors.New(fault)
	}
	if unknown := counters["sums_unknown"]; unknown > 0 {
		s.t.Fatalf("%d sums are not known", unknown)
	}
	return nil
}

// forwardAcrossEpochs has the origin of a set learn of a new epoch while its only coordinator is silent.
func (s *stage) forwardAcrossEpochs() error {
	var sent atomic.Int32
	s.delay(func(_, to int, call *message.Call) time.Duration {
		if call.Kind != message.Mutate {
			return 0
		}
		if to != 0 {
			return forever
		}
		if sent.Add(1) == 1 {
			s.node(2).adopt(0, ring.Configuration{Epoch: 2, Members: nodeIDs(0, 1, 2)})
		}
		return 500 * time.Millisecond
	})
	s.once(2, record.Set, "value")
	if n := sent.Load(); n != 1 {
		return fmt.Errorf("node 0 got the mutation %d times", n)
	}
	return nil
}

// learnAfterAPurge delivers a hint of a value after the key's deletion was purged.
func (s *stage) learnAfterAPurge() error {
	s.set(s.t, 0, "key", "old")
	time.Sleep(time.Second)
	key, hint := []byte("key"), s.nodes[0].disk.copyRecords()["key"]
	s.purge(0, 1, 2)
	go s.node(2).Replica.Learn(&message.Call{
		Request:    message.Request{Kind: message.Accept, Epoch: 1, Key: key, Hash: ring.Hash(key), Record: hint},
		Completion: completion(func(*message.Call) {}),
	})
	time.Sleep(time.Second)
	var found bool
	s.without(0, func() { found = s.finds(2, "key") }) // so that the quorum includes node 2
	if found {
		return errors.New(deletedKeyBack)
	}
	return nil
}

// returnAfterAPurge moves the partition away from node 2, and back after a key that it still holds was purged.
func (s *stage) returnAfterAPurge() error {
	s.set(s.t, 0, "key", "old")
	s.move(0, 1, 3)
	s.purge(0, 1, 3)
	s.move(0, 1, 2)
	if s.finds(2, "key") {
		return errors.New(deletedKeyBack)
	}
	return nil
}

// rivalMoves has two members begin different moves before either hears of the other's.
func (s *stage) rivalMoves() error {
	s.delay(func(_, _ int, call *message.Call) time.Duration {
		if call.Kind == message.Configure {
			return time.Second
		}
		return 0
	})
	var moving sync.WaitGroup
	for i := range 2 {
		moving.Go(func() { _ = s.node(i).Topology.Mover().Move(s.t.Context(), 0, nodeIDs(0, 1, 3+i)) }) // one loses
	}
	moving.Wait()
	time.Sleep(5 * time.Second)
	a, b := s.node(0).Table.Configuration(0), s.node(1).Table.Configuration(0)
	if a.Epoch != 2 || b.Epoch != 2 {
		s.t.Fatalf("the moves have not begun: %+v, %+v", a, b)
	}
	if !a.Equal(b) {
		return fmt.Errorf("two configurations of one epoch: %+v, %+v", a, b)
	}
	return nil
}

// quietEras has no background work of flushes, so that only replies tell a node of a flush.
func quietEras(cfg *Config) { cfg.FlushTick = time.Hour }

// missFlush has node 0 write a key, and miss its flush.
func (s *stage) missFlush() {
	s.set(s.t, 0, "key", "old")
	s.without(0, func() { s.flushAll(1, 0) })
	_, err := s.node(0).Fence.Next(0, 0) // behind its fence, the next write would prepare, and so learn of the flush
	must(err)
}

func (s *stage) getAfterAMissedFlush() error {
	s.missFlush()
	return s.expect(0, []string{"key"}, false)
}

func (s *stage) setAfterAMissedFlush() error {
	s.missFlush()
	s.set(s.t, 0, "key", "new")
	return s.expect(1, []string{"key"}, true)
}

// setBesideASilentReplica is setAfterAMissedFlush where node 0 cannot know that its first proposal is void.
func (s *stage) setBesideASilentReplica() error {
	s.missFlush()
	s.separate([]int{2}, true)
	if s.once(0, record.Set, "new") == record.Unknown {
		return nil
	}
	return s.expect(1, []string{"key"}, true)
}

// getWithoutTheFlusher cuts off the node that has acknowledged a flush, so that it cannot tell the others afterwards.
func (s *stage) getWithoutTheFlusher() error {
	s.set(s.t, 0, "key", "old")
	s.flushAll(1, 0)
	s.separate([]int{1}, true)
	return s.expect(0, []string{"key"}, false)
}

func races() map[string]scriptedTale {
	cold := func(cfg *Config) {
		adjust(cfg, func(inc *incarnation, o *member.Options) {
			if inc.index == 1 {
				o.Store.(stagedVolume).mood.Cold = 100
			}
		})
	}
	coldAndWide := func(cfg *Config) { cold(cfg); promisingWidely(cfg) }
	purges := func(cfg *Config) { cfg.PurgeAge = time.Millisecond }
	moves := func(cfg *Config) {
		purges(cfg)
		cfg.Nodes, cfg.Founders, cfg.Moving, cfg.Gossiping, cfg.Tick = 4, 3, true, true, 200*time.Millisecond
	}
	spares := func(cfg *Config) { cfg.Nodes, cfg.Founders = 5, 3 }
	return map[string]scriptedTale{
		"a negative answer needs a quorum": {
			onStage(nil, (*stage).addAfterARivalsDelete), "quorum.StickyNegative", "the add of a deleted key returns",
		},
		"a negative answer seals an attempt": {
			onStage(nil, (*stage).replaceOnAMinority), "quorum.Seal", "was not stored has taken effect",
		},
		"a promise survives a restart": {play: onStage(nil, (*stage).restartAfterAPromise)},
		"a promise of a partition needs equal sums": {
			onStage(promisingWidely, (*stage).addWhereReplicasDiffer), "quorum.WideSums", "add of an existing key",
		},
		"a promise of a partition serves a key once": {
			onStage(promisingWidely, (*stage).setTwiceUnderOnePromise), "quorum.WideOnce", `reads key as "first"`,
		},
		"only replicas that kept their hold count": {
			onStage(nil, (*stage).outlastHolds), "order.CountHeld", outOfOrder,
		},
		"no sum is reported during a write": {
			onStage(cold, (*stage).readDuringAWrite), "sums.SumSettled", `reads key as "old"`,
		},
		"a sum confirms a value only if it is equal": {
			onStage(cold, (*stage).readAfterAMissedWrite), "sums.SumEqual", `reads key as "old"`,
		},
		"an accept is believed only if the sums are equal": {
			onStage(coldAndWide, (*stage).replaceAMissedValue), "sums.SumBefore", "node 1 has a wrong sum",
		},
		"a coordinator gets a mutation once": {
			onStage(nil, (*stage).forwardAcrossEpochs), "takeover.OncePerNode", "got the mutation 2 times",
		},
		"a purge leaves a fence":    {onStage(purges, (*stage).learnAfterAPurge), "replica.PurgeFence", deletedKeyBack},
		"a new member begins empty": {onStage(moves, (*stage).returnAfterAPurge), "replica.Clean", deletedKeyBack},
		"the members decide a move": {
			onStage(spares, (*stage).rivalMoves), "placement.Decide", "two configurations of one epoch",
		},
		"a flush reaches a quorum before its reply": {
			onStage(quietEras, (*stage).getWithoutTheFlusher), "keyspace.EveryPartition", "unflushed key",
		},
		"replies of a later era do not count": {
			onStage(quietEras, (*stage).getAfterAMissedFlush), "quorum.LaterEra", "unflushed key",
		},
		"proposals of an earlier era are refused": {
			onStage(quietEras, (*stage).setAfterAMissedFlush), "replica.RefuseOldEra", "missing key",
		},
		"a flushed proposal does not count as applied": {
			onStage(quietEras, (*stage).setBesideASilentReplica), "quorum.FlushedAttempt", "missing key",
		},
	}
}

// scriptedTale is a tale without a seed.
type scriptedTale struct {
	play            script
	mutant, symptom string
}

func TestRaces(t *testing.T) {
	for name, race := range races() {
		t.Run(name, func(t *testing.T) { checkScript(t, race.play) })
	}
}

func TestRaceMutants(t *testing.T) {
	for name, race := range races() {
		if race.mutant != "" {
			t.Run(name, func(t *testing.T) { catchScript(t, race.symptom, race.play, race.mutant) })
		}
	}
	t.Run("a restart loses the fence", func(t *testing.T) {
		forgetful := func(cfg *Config) { cfg.Mutant = LostFence }
		catchScript(t, "two adds have succeeded", onStage(forgetful, (*stage).restartAfterAPromise))
	})
}
