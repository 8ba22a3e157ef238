package sim

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/quorum"
	"kai/node/record"
)

// inOrder is clients that send groups of mutations in connection order, and others that read their keys.
func inOrder(s *Scenario) {
	s.Config.Faults = Faults{Drop: 1, Duplicate: 3, Slow: 4, Doubt: 10}
	s.Load = Load{Clients: 5, Ops: 12, Keys: orderedKeys, Ordered: true}
	s.Trouble = Trouble{Partitions: true, Crashes: true, Pauses: true}
}

// rivalWriters is writers alone, whose batches often meet a promise of a whole partition.
func rivalWriters(s *Scenario) {
	s.Config.WideAfter, s.Config.Timeout = 1, 160*time.Millisecond
	s.Config.Faults, s.Trouble, s.Load.Clients, s.Load.Ops = Faults{Slow: 4}, Trouble{}, writers, 80
}

// orderedScenarios are part of TestSim.
func orderedScenarios() (all []Scenario) {
	for _, variant := range []struct {
		name   string
		change func(*Scenario)
	}{
		{"cuts, pauses and restarts", func(*Scenario) {}},
		{"the real store, quick restarts", func(s *Scenario) {
			s.Config.RealStore, s.Trouble = true, Trouble{Quick: true}
		}},
		{"long syncs, cold and busy disks", func(s *Scenario) {
			s.Config.LongSyncs, s.Config.Disks = true, Disks{Cold: 40, Busy: 5}
		}},
		{"skewed and jumping clocks", func(s *Scenario) {
			s.Config.Skew, s.Trouble.Jumps = 200*time.Millisecond, true
		}},
		{"promises of whole partitions", func(s *Scenario) { s.Config.WideAfter = 1 }},
		{"rival writers", rivalWriters},
		{"coordinators stall", func(s *Scenario) { s.Config.Faults.Stall = 5 }},
		{"partitions move", func(s *Scenario) { s.Config.Nodes, s.Config.Moving, s.Trouble.Moves = 5, true, true }},
		{"flush_all", func(s *Scenario) { s.Config.FlushTick, s.Load.Flushes = 150*time.Millisecond, 1 }},
		{"repair and purge", func(s *Scenario) {
			s.Config.Repairing, s.Config.PurgeAge, s.Load.Conditional = true, time.Millisecond, true
		}},
		{"quick restarts", func(s *Scenario) { s.Trouble.Quick = true }},
		{"large values, full links", func(s *Scenario) { s.Load.Large, s.Config.Faults.Full = true, 15 }},
	} {
		all = append(all, with(with(base("ordered batches, "+variant.name), inOrder), variant.change))
	}
	return all
}

// flushedTakeovers is many flushes, between which writes mostly need a prepare and a takeover.
func flushedTakeovers(s *Scenario) {
	s.Config.FlushTick = 150 * time.Millisecond
	s.Config.Faults = Faults{Slow: 10, Stall: 30}
	s.Load = Load{Clients: 4, Ops: 16, Keys: 8, Flushes: 6, Gap: 2 * time.Millisecond}
	s.Trouble = Trouble{}
}

// faultless is a scenario without faults, in which no operation may fail.
func faultless(name string) Scenario {
	s := base(name)
	s.Config.Faults, s.Config.Timeout, s.Trouble, s.Faultless = Faults{}, 2*time.Second, Trouble{}, true
	return s
}

// oneSick is a calm cluster but for its last node, which has no clients.
func oneSick(s *Scenario) {
	s.Trouble.Sick, s.Config.Partitions = true, 3
	s.Load = Load{Clients: 4, Ops: 40, Keys: 6, Batch: true, Touching: true, Gap: 30 * time.Millisecond}
}

// changing is ordered batches in a calm cluster whose epochs and eras move on.
func changing(s *Scenario) {
	s.Load = Load{Clients: 3, Ops: 24, Keys: orderedKeys, Ordered: true}
	s.Trouble.Epochs = true
}

func TestSimOneSickNodeFailsNothing(t *testing.T) {
	for _, s := range []Scenario{
		with(faultless("three nodes"), oneSick),
		with(faultless("five nodes"), func(s *Scenario) { oneSick(s); s.Config.Nodes, s.Config.Partitions = 5, 5 }),
		with(faultless("one counter"), func(s *Scenario) {
			oneSick(s)
			s.Load.Keys, s.Load.Counters, s.Load.Gap, s.Load.Touching = 1, true, 4*time.Millisecond, false
			s.Config.Partitions, s.Trouble.Epochs = 1, true // which reverses the order of the members
		}),
	} {
		t.Run(s.Name, func(t *testing.T) {
			if sum := playMany(t, s, shareOfSeeds(30, 20)); sum.counters["takeovers"] == 0 && !replaying() {
				t.Error("the counter takeovers is 0, so the scenario does not test what it should")
			}
		})
	}
}

func TestSimOrderedBatchesFailNothing(t *testing.T) {
	for _, s := range []Scenario{
		with(faultless("epochs move on"), changing),
		with(faultless("flush_all"), func(s *Scenario) {
			changing(s)
			s.Config.FlushTick, s.Load.Flushes, s.Trouble.Epochs = 150*time.Millisecond, 1, false
			s.Load.Ops = 12 // a flush makes a history much harder to judge
		}),
		with(faultless("promises of whole partitions"), func(s *Scenario) {
			changing(s)
			s.Config.WideAfter, s.Trouble.Epochs = 1, false
		}),
	} {
		t.Run(s.Name, func(t *testing.T) {
			if sum := playMany(t, s, shareOfSeeds(30, 20)); sum.counters["ordered"] == 0 && !replaying() {
				t.Error("the counter ordered is 0, so the scenario does not test what it should")
			}
		})
	}
}

// scriptedStamps calls step before the nth stamp that a round waits for.
type scriptedStamps struct {
	quorum.Stamps
	n    *atomic.Int32
	step func(n int32)
}

func (s scriptedStamps) Next(p ring.Partition, slot uint16) (record.Stamp, error) {
	s.step(s.n.Add(1))
	return s.Stamps.Next(p, slot)
}

// playFlushedTakeover has a flush reach two replicas between the prepare and the accept of node 0, which then stalls.
// Node 1 takes over and meets that proposal. Node 0 must not repeat it.
func playFlushedTakeover(*testing.T) error {
	var c *Cluster
	var stamps atomic.Int32
	stamps.Store(-1 << 30) // until the cluster has settled
	cut := func(node, peer int, on bool) { c.net.setCut(node, peer, on); c.net.setCut(peer, node, on) }
	written := make(chan struct{})
	step := func(n int32) {
		switch n {
		case 2: // the version
			cut(0, 1, true)
			cut(0, 2, true)
			c.flushAll(2, 0)
			cut(0, 1, false)
			cut(0, 2, false)
		case 4: // the next prepare
			cut(1, 2, true)
			<-written
		}
	}
	c = eraCluster(1, func(cfg *Config) {
		cfg.Partitions, cfg.Timeout, cfg.FlushTick = 1, 20*time.Second, time.Minute
		adjust(cfg, func(inc *incarnation, o *quorum.Options) {
			if o.Pace.Writes.Observe(time.Second); inc.index == 0 { // nobody takes over before the flush has ended
				o.Stamps = scriptedStamps{o.Stamps, &stamps, step}
			}
			if inc.index == 2 {
				o.Pace.Node(nodeID(0)).HandedOver.Store(true) // so that the flush does not pass through node 0
			}
		})
	})
	defer c.end()
	time.Sleep(time.Second)
	stamps.Store(0)
	var writes ledger
	writes.put(c.nodes[1].current(), "key", 1)
	cut(1, 2, false)
	writes.put(c.nodes[2].current(), "key", 2)
	close(written)
	time.Sleep(c.Timeout)
	if len(writes.keys) != 2 {
		panic("a write failed")
	}
	if size := valueSize(c.nodes[2].current(), "key"); size != 2 {
		return fmt.Errorf("the value has %d bytes, want 2", size)
	}
	return nil
}

func TestAFlushedProposalIsNotRepeated(t *testing.T) { checkScript(t, playFlushedTakeover) }

func TestMutantRepeatsAFlushedProposal(t *testing.T) {
	catchScript(t, "the value has 1 bytes", playFlushedTakeover, "takeover.KeepPrepared")
}

func TestMutantsOfTakeovers(t *testing.T) {
	conditional := func(s *Scenario) { s.Load.Conditional = true }
	catchAll(t, []scenarioMutant{
		{"tickets are not looked for", "takeover.FindTicket", illegal, func(*Scenario) {}},
		{"a missing note counts as an empty one", "takeover.WholeHistory", illegal, func(s *Scenario) {
			s.Config.Faults.Drop, s.Trouble.Quick = 15, true
		}},
		{"versions may precede the ticket", "takeover.AfterTicket", illegal, func(s *Scenario) {
			s.Config.Skew, s.Trouble.Jumps = 200*time.Millisecond, true
		}},
		{"a takeover that changes nothing leaves no version", "takeover.RecordTakeover", illegal, conditional},
		{"a negative answer counts during a takeover", "takeover.RecordedAnswer", illegal, conditional},
		{"a silent coordinator is forgotten", "takeover.KeepDoubt", illegal, func(*Scenario) {}},
	})
}

func TestMutantsOfBatches(t *testing.T) {
	catchAll(t, []scenarioMutant{
		{"reads ignore holds", "order.HoldReads", illegal, inOrder},
		{"writes ignore holds", "order.HoldWrites", illegal, inOrder},
		{"a hold ends before its write is durable", "order.HoldUntilDurable", illegal, func(s *Scenario) {
			inOrder(s)
			s.Config.LongSyncs = true
		}},
		{"a batch includes keys that are not held", "order.HoldPrefix", illegal, inOrder},
		{"a write out of order is acknowledged", "order.ReportOrder", illegal, inOrder},
		{"a promise of a partition covers held keys", "order.HoldLeaves", illegal, func(s *Scenario) {
			inOrder(s)
			rivalWriters(s)
		}},
		{"epochs change under holds", "order.AwaitHolds", ": unknown, ", func(s *Scenario) {
			*s = with(faultless(""), changing)
		}},
	})
}
