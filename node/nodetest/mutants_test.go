//go:build mutants

package nodetest

import (
	"os"
	"strings"
	"testing"
	"time"

	"kai/node/internal/data/topology"
	"kai/node/internal/lifecycle/drain"
	"kai/node/placement"
	"kai/node/quorum"
	"kai/node/repair"
	"kai/node/replica"
)

// TestMutants switches one safety rule off at a time: a simulator that does not notice is no
// evidence for the others.
func TestMutants(t *testing.T) {
	mutants := []struct {
		Scenario
		seeds int    // enough to be caught with room to spare
		first uint64 // a seed that catches it; the search goes on from there if the histories have changed
		fault string // if set, an Outcome.Fault with this text also catches the mutant
	}{
		{Scenario: with(base("no write-back on reads"), func(s *Scenario) {
			s.Config.Without = quorum.RuleWriteBack
		}), first: 131, seeds: 3000},
		{Scenario: with(base("no dedupe on retry"), func(s *Scenario) {
			s.Config.Without = quorum.RuleDedupe
		}), seeds: 3000},
		{Scenario: with(base("negative answer without a seal"), func(s *Scenario) {
			s.Config.Without = quorum.RuleSeal
			s.Config.Faults = Faults{Drop: 5, Slow: 20, Doubt: 50}
			s.Load = Load{Clients: 5, Ops: 8, Keys: 2, Conditional: true}
			s.Trouble = Trouble{Partitions: true}
		}), first: 119925, seeds: 60000}, // about 1 in 20,000
		{Scenario: with(base("negative answer from the sticky state"), func(s *Scenario) {
			s.Config.Without = quorum.RuleStickyNegative
		}), first: 1819, seeds: 20000},
		{Scenario: with(base("no prepare, ballots by the clock"), func(s *Scenario) {
			s.Config.Without, s.Config.Skew = quorum.RulePrepare, 50*time.Millisecond
		}), first: 16, seeds: 3000},
		{Scenario: with(base("unknown called not applied"), func(s *Scenario) {
			s.Config.Without = quorum.RuleUnknown
		}), first: 53, seeds: 3000},
		{Scenario: with(base("promises lost at a quick restart"), func(s *Scenario) {
			s.Config.Mutant = LostFence
			s.Config.Faults = Faults{Slow: 10, Doubt: 50}
			s.Load = Load{Clients: 4, Ops: 8, Keys: 2}
			s.Trouble = Trouble{Quick: true, Victim: true}
		}), first: 5480, seeds: 20000}, // about 1 in 1,000
		{Scenario: with(base("gossiped views decide who owns a partition"), func(s *Scenario) {
			moving(s)
			s.Config.WithoutMoving = placement.RuleDecide
		}), first: 840, seeds: 3000},
		{Scenario: with(base("moved in one step"), func(s *Scenario) {
			moving(s)
			s.Config.WithoutMoving = placement.RuleJoint
		}), seeds: 3000},
		{Scenario: with(base("joint quorum closed before the transfer ended"), func(s *Scenario) {
			moving(s)
			s.Config.WithoutMoving = placement.RulePulled
		}), first: 25, seeds: 6000},
		{Scenario: with(base("members that stay lack what few are asked for then"), func(s *Scenario) {
			resizing(s)
			s.Config.WithoutMoving = placement.RuleStayers
		}), first: 493, seeds: 6000},
		{Scenario: with(base("zombies: dead records purged when a quorum has them"), func(s *Scenario) {
			purging(s)
			s.Config.WithoutRepair = repair.RulePurgeAll
		}), first: 30, seeds: 6000},
		{Scenario: with(base("dead records purged without a fence"), func(s *Scenario) {
			purging(s)
			s.Config.WithoutVote = replica.RulePurgeFence
		}), first: 1054, seeds: 60000},
		{Scenario: with(base("each disk forgets what has expired"), func(s *Scenario) {
			purging(s)
			s.Config.Mutant, s.Config.PurgeAge = ForgetsExpired, 0
		}), first: 3, seeds: 6000},
		{Scenario: with(base("new members keep what they had"), func(s *Scenario) {
			moving(s)
			purging(s)
			s.Trouble.Moves = true
			s.Config.WithoutVote = replica.RuleClean
		}), first: 1921, seeds: 12000}, // about 1 in 1,000
		{Scenario: with(base("a promise of a partition used where replicas differ"), func(s *Scenario) {
			widely(s)
			s.Config.Without = quorum.RuleWideSums
		}), first: 225, seeds: 20000},
		{Scenario: with(base("a promise of a partition used twice for a key"), func(s *Scenario) {
			widely(s)
			s.Config.Without = quorum.RuleWideOnce
		}), first: 1023, seeds: 20000},
		{Scenario: with(base("what is dead is forgotten before a snapshot has it so"), func(s *Scenario) {
			loading(s)
			s.Config.Mutant = PurgesBeforeSnapshot
		}), first: 116, seeds: 20000},
		{Scenario: with(base("new members load an old snapshot"), func(s *Scenario) {
			loading(s)
			s.Config.Mutant = LoadsOldSnapshot
		}), first: 622, seeds: 20000},
		{Scenario: with(base("founders vote before they have loaded"), func(s *Scenario) {
			beginning(s)
			s.Config.Mutant = BeginsEarly
		}), seeds: 3000},
		{Scenario: with(base("a wiped disk that goes on voting"), func(s *Scenario) {
			s.Config.Mutant, s.Trouble.Wipes = WipedVoter, true
		}), first: 7, seeds: 6000},
		{Scenario: with(base("snapshots are restored whatever is there"), func(s *Scenario) {
			restoring(s)
			s.Load.Blindly = true
		}), seeds: 3000},
		{Scenario: with(base("slots are chosen from gossip"), func(s *Scenario) {
			scaling(s)
			adjust(&s.Config, func(_ *incarnation, o *topology.Options) { o.Without = topology.RuleSlotRegister })
		}), seeds: 1000, fault: "slot "},
		{Scenario: with(base("nodes leave without a handover"), func(s *Scenario) {
			scaling(s)
			adjust(&s.Config, func(_ *incarnation, o *drain.Options) { o.Without = drain.RuleHandOver })
		}), first: 5, seeds: 1000, fault: "partition "},
	}
	if raceEnabled {
		t.Skip("TestSim runs the same code with the race detector; searching for seeds with it takes minutes")
	}
	for _, m := range mutants {
		if !strings.Contains(m.Name, os.Getenv("ONLY")) {
			continue
		}
		t.Run(m.Name, func(t *testing.T) {
			caught := func(s *tally) bool {
				return len(s.illegal) > 0 || m.fault != "" && strings.Contains(strings.Join(s.faults, "\n"), m.fault)
			}
			sum := search(t, m.Scenario, m.first, m.seeds, caught)
			t.Logf("illegal seeds %v, faults %.40q, after %d histories", sum.illegal, sum.faults, sum.histories)
			if !caught(&sum) {
				t.Errorf("not caught in %d histories", sum.histories)
			}
		})
	}
}
