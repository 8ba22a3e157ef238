package nodetest

import (
	"strings"
	"testing"
	"time"
)

// scenarioMutant is a mutant, and the change of the base scenario in which its pinned seed shows the symptom.
type scenarioMutant struct {
	name    string
	mutants string // separated by spaces; empty if the change itself breaks a contract
	symptom string
	change  func(*Scenario)
}

func catchAll(t *testing.T, all []scenarioMutant) {
	for _, m := range all {
		catchTrial(t, m.name, m.symptom, with(base(m.name), m.change).trial, strings.Fields(m.mutants)...)
	}
}

// TestMutants breaks one safety rule at a time: a simulator that does not notice is no evidence for the others.
func TestMutants(t *testing.T) {
	unchanged := func(*Scenario) {}
	catchAll(t, []scenarioMutant{
		{"no write-back on reads", "quorum.WriteBack", illegal, unchanged},
		{"no dedupe on retry", "quorum.Dedupe", illegal, unchanged},
		{"negative answer without a seal", "quorum.Seal", illegal, func(s *Scenario) {
			s.Config.Faults = Faults{Drop: 5, Slow: 20, Doubt: 50}
			s.Load = Load{Clients: 5, Ops: 8, Keys: 2, Conditional: true}
			s.Trouble = Trouble{Partitions: true}
		}},
		{"negative answer from the sticky state", "quorum.StickyNegative", illegal, unchanged},
		{"no prepare, ballots by the clock", "quorum.Prepare", illegal, func(s *Scenario) {
			s.Config.Skew = 50 * time.Millisecond
		}},
		{"unknown called not applied", "quorum.Unknown", illegal, unchanged},
		{"promises lost at a quick restart", "", illegal, func(s *Scenario) {
			s.Config.Mutant = LostFence
			s.Config.Faults = Faults{Slow: 10, Doubt: 50}
			s.Load = Load{Clients: 4, Ops: 8, Keys: 2}
			s.Trouble = Trouble{Quick: true, Victim: true}
		}},
		{"gossiped views decide who owns a partition", "placement.Decide", illegal, moving},
		{"moved in one step", "placement.Joint", illegal, moving},
		{"joint quorum closed before the transfer ended", "placement.Pulled", illegal, moving},
		{"members that stay lack what few are asked for then", "placement.Stayers", illegal, resizing},
		{"dead records purged when a quorum has them", "repair.PurgeAll", illegal, purging},
		{"dead records purged without a fence", "replica.PurgeFence", illegal, purging},
		{"each disk forgets what has expired", "", illegal, func(s *Scenario) {
			purging(s)
			s.Config.Mutant, s.Config.PurgeAge = ForgetsExpired, 0
		}},
		{"new members keep what they had", "replica.Clean", illegal, func(s *Scenario) {
			moving(s)
			purging(s)
			s.Trouble.Moves = true
		}},
		{"a promise of a partition used where replicas differ", "quorum.WideSums", illegal, widely},
		{"a promise of a partition used twice for a key", "quorum.WideOnce", illegal, widely},
		// The check of the purge fence is the second defense against an early purge.
		{"purged before a snapshot has it", "archive.PurgesBeforeSnapshot bootstrap.PurgeFence", illegal, loading},
		{"new members load an old snapshot", "bootstrap.PurgeFence", illegal, func(s *Scenario) {
			loading(s)
			s.Config.Mutant = LoadsOldSnapshot
		}},
		{"founders vote before they have loaded", "bootstrap.LoadBeforeVote", illegal, beginning},
		{"a wiped disk that goes on voting", "", illegal, func(s *Scenario) {
			s.Config.Mutant, s.Trouble.Wipes = WipedVoter, true
		}},
		{"snapshots are restored whatever is there", "", illegal, func(s *Scenario) {
			restoring(s)
			s.Load.Blindly = true
		}},
		{"slots are chosen from gossip", "topology.SlotRegister", "is that of nodes", scaling},
		{"nodes leave without a handover", "drain.HandOver", "of those who stay", scaling},
	})
}
