package sim

import (
	"strings"
	"testing"
	"time"

	"kai/node/internal/member"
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
		{"no prepare, ballots by the clock", "quorum.Prepare", illegal, func(s *Scenario) {
			s.Config.Skew = 50 * time.Millisecond
		}},
		{"unknown called not applied", "quorum.Unknown", illegal, func(s *Scenario) {
			adjust(&s.Config, func(_ *incarnation, task *member.Task) {
				if task.Name == "pauses" { // it grants overtime, with which few writes end while they can still win
					task.Run = nil
				}
			})
		}},
		{"moved in one step", "placement.Joint", illegal, moving},
		{"joint quorum closed before the transfer ended", "placement.Pulled", illegal, moving},
		{"dead records purged when a quorum has them", "repair.PurgeAll", illegal, purging},
		{"each disk forgets what has expired", "", illegal, func(s *Scenario) {
			purging(s)
			s.Config.Mutant, s.Config.PurgeAge = ForgetsExpired, 0
		}},
		// The check of the purge fence is the second defense against an early purge.
		{"purged before a snapshot has it", "archive.PurgesBeforeSnapshot load.PurgeFence", illegal, loading},
		{"founders vote before they have loaded", "load.LoadBeforeVote", illegal, beginning},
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
