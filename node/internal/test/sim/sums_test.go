package sim

import (
	"testing"
	"time"
)

// summing is replicas that often lack a key in memory, and that differ for a while. Repair makes their sums known.
func summing(s *Scenario) {
	s.Config.Disks, s.Config.Repairing, s.Config.RepairPause = Disks{Cold: 50, Late: 30}, true, 150*time.Millisecond
	s.Config.Faults = Faults{Drop: 8, Slow: 10}
	s.Load = Load{Clients: 5, Ops: 24, Keys: 2, Batch: true, Gets: 50}
}

// summingWidely adds writes without a prepare, which describe the state that they replace.
func summingWidely(s *Scenario) {
	summing(s)
	s.Config.WideAfter, s.Config.Timeout, s.ChecksSums = 1, 200*time.Millisecond, true
	s.Config.Faults, s.Load.Keys, s.Load.Gets = Faults{Drop: 5, Duplicate: 10, Slow: 5}, 12, 0
}

// sumScenarios are part of TestSim.
func sumScenarios() []Scenario {
	return []Scenario{
		with(base("digests from sums"), summing),
		with(base("digests from sums, promises of whole partitions"), summingWidely),
		with(base("digests from sums, quick restarts"), func(s *Scenario) { summing(s); s.Trouble.Quick = true }),
		with(base("digests from sums, the real store"), func(s *Scenario) { summing(s); s.Config.RealStore = true }),
		with(base("digests from sums, partitions move, purge"), func(s *Scenario) {
			moving(s)
			summing(s)
			s.Config.PurgeAge, s.Load.Conditional = time.Millisecond, true
		}),
		with(base("digests from sums, flush_all"), func(s *Scenario) { summing(s); flushing(s) }),
		with(base("digests from sums, 5:3:3"), func(s *Scenario) {
			summing(s)
			s.Config.Nodes, s.Config.Quorum.N, s.Config.Quorum.R, s.Config.Quorum.W = 6, 5, 3, 3
		}),
	}
}

func TestMutantsOfSums(t *testing.T) {
	catchAll(t, []scenarioMutant{
		{"unknown sums count", "sums.SumKnown", illegal, func(s *Scenario) {
			summing(s)
			s.Config.Repairing, s.Config.Faults.Drop, s.Trouble = false, 15, Trouble{Quick: true}
			s.Load.Keys, s.Load.Ops, s.Load.Gets = 6, 40, 70
		}},
		{"a value gets the sum of a later state", "sums.SumOfValue", illegal, summing},
	})
}
