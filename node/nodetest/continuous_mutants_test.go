//go:build mutants

package nodetest

import (
	"testing"

	"kai/node/internal/bucket/continuous"
)

func TestContinuousBackupMutants(t *testing.T) {
	if raceEnabled {
		t.Skip("TestContinuousBackup runs the same code with the race detector")
	}
	const seeds = 300
	for _, m := range []struct {
		name             string
		rule             continuous.Rule
		scenario, script string
	}{
		{name: "states are uploaded without a write quorum", rule: continuous.RuleChosen, scenario: "crashes"},
		{name: "one journal is enough", rule: continuous.RuleQuorum, scenario: "crashes"},
		{name: "gaps in journals are ignored", rule: continuous.RuleGap, scenario: "outages"},
		{name: "entries are released after a failed upload", rule: continuous.RuleUploadFirst, scenario: "outages"},
		{name: "watermarks need not be continuous", rule: continuous.RuleChain, script: "lost object"},
		{name: "an older chosen state settles an entry", rule: continuous.RuleBallot, script: "late accept"},
		{name: "members of another epoch count", rule: continuous.RuleEpoch, script: "unnoticed move"},
		{name: "tombstones are purged too early", rule: continuous.RuleTombstones, script: "purge in an outage"},
	} {
		t.Run(m.name, func(t *testing.T) {
			fault := ""
			if m.script != "" {
				fault = playLogScript(t, m.script, m.rule)
			}
			s := logScenarios()[m.scenario]
			s.without = m.rule
			for seed := uint64(0); m.scenario != "" && seed < seeds && fault == ""; seed++ {
				fault = s.play(t, seed).fault
			}
			if t.Log(fault); fault == "" {
				t.Error("not caught")
			}
		})
	}
}
