package nodetest

import (
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/mutant"
	"kai/node/quorum"
	"kai/node/record"
	"kai/node/ring"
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
		{"mixed builds", func(s *Scenario) { s.Config.Mixed, s.Trouble.Quick = true, true }},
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
			seeds := max(envInt("SEEDS", 0)/30, 20)
			sum := playMany(t, s, uint64(envInt("SEED", 0)), seeds, func(*tally) bool { return false })
			t.Logf("%d operations, %d takeovers", sum.operations, sum.counters["takeovers"])
			if len(sum.illegal)+len(sum.undecided)+len(sum.faults) > 0 || sum.counters["takeovers"] == 0 {
				t.Errorf("illegal seeds %v, undecided %v, faults %q", sum.illegal, sum.undecided, sum.faults)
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
			seeds := max(envInt("SEEDS", 0)/30, 20)
			sum := playMany(t, s, uint64(envInt("SEED", 0)), seeds, func(*tally) bool { return false })
			t.Logf("%d mutations in batches", sum.counters["ordered"])
			if len(sum.illegal)+len(sum.undecided)+len(sum.faults) > 0 || sum.counters["ordered"] == 0 {
				t.Errorf("illegal seeds %v, undecided %v, faults %q", sum.illegal, sum.undecided, sum.faults)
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
// Node 1 takes over and meets that proposal. It returns the size of the value in the end, which should be 2.
func playFlushedTakeover(off mutant.Rule) int {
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
	c = eraCluster(1, 0, func(cfg *Config) {
		cfg.off, cfg.Partitions, cfg.Timeout, cfg.FlushTick = off, 1, 20*time.Second, time.Minute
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
	return valueSize(c.nodes[2].current(), "key")
}

func TestAFlushedProposalIsNotRepeated(t *testing.T) {
	for _, off := range intactAndWithout(mutant.KeepPrepared) {
		synctest.Test(t, func(t *testing.T) {
			if size := playFlushedTakeover(off); size == 2 != (off == 0) {
				t.Errorf("without the rules %b, the value has %d bytes", off, size)
			}
		})
	}
}

func TestMutantsOfTakeoversAndBatches(t *testing.T) {
	lossy, batches := base(""), with(base(""), inOrder)
	conditional := with(lossy, func(s *Scenario) { s.Load.Conditional = true })
	catchMutants(t, []ruleMutant{
		{"tickets are not looked for", mutant.FindTicket, lossy, 1},
		{"a missing note counts as an empty one", mutant.WholeHistory, with(lossy, func(s *Scenario) {
			s.Config.Faults.Drop, s.Trouble.Quick = 15, true
		}), 3},
		{"versions may precede the ticket", mutant.AfterTicket, with(lossy, func(s *Scenario) {
			s.Config.Skew, s.Trouble.Jumps = 200*time.Millisecond, true
		}), 4},
		{"a takeover that changes nothing leaves no version", mutant.RecordTakeover, conditional, 0},
		{"a negative answer counts during a takeover", mutant.RecordedAnswer, conditional, 15},
		{"a silent coordinator is forgotten", mutant.KeepDoubt, lossy, 3},
		{"a coordinator gets a mutation twice", mutant.OncePerNode, with(lossy, func(s *Scenario) {
			s.Trouble = Trouble{Epochs: true}
		}), 179},
		{"reads ignore holds", mutant.HoldReads, batches, 15},
		{"writes ignore holds", mutant.HoldWrites, batches, 4},
		{"a hold ends before its write is durable", mutant.HoldUntilDurable, with(batches, func(s *Scenario) {
			s.Config.LongSyncs = true
		}), 72},
		{"a batch includes keys that are not held", mutant.HoldPrefix, batches, 0},
		{"replicas count that lost their hold", mutant.CountHeld, batches, 2685},
		{"a write out of order is acknowledged", mutant.ReportOrder, batches, 48},
		{"a promise of a partition covers held keys", mutant.HoldLeaves, with(batches, rivalWriters), 121},
		{"epochs change under holds", mutant.AwaitHolds, with(faultless(""), changing), 17},
	})
}

// ruleMutant is a scenario that should go wrong without a rule, and the seed at which the search begins.
type ruleMutant struct {
	name     string
	off      mutant.Rule
	scenario Scenario
	first    uint64
}

func catchMutants(t *testing.T, mutants []ruleMutant) {
	if !mutant.Enabled || raceEnabled {
		t.Skip("needs the build tag mutants, and takes minutes with the race detector")
	}
	for _, m := range mutants {
		if !strings.Contains(m.name, os.Getenv("ONLY")) {
			continue
		}
		t.Run(m.name, func(t *testing.T) {
			m.scenario.Config.off = m.off
			caught := func(s *tally) bool { return len(s.illegal)+len(s.faults) > 0 }
			sum := search(t, m.scenario, m.first, envInt("SEEDS", 20000), caught)
			t.Logf("illegal seeds %v, faults %.60s, after %d histories",
				sum.illegal, fmt.Sprint(sum.faults), sum.histories)
			if !caught(&sum) {
				t.Error("the mutant survived")
			}
		})
	}
}
