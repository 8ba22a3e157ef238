//go:build mutants

package fleet

import (
	"slices"
	"strings"
	"testing"

	"kai/node/internal/cli/backupctl"
	"kai/node/internal/fleet/simbucket"
)

// The rules of package backup that a simulated bucket can turn off.
const (
	ruleLastPage  = "only the last page ends a listing"
	ruleNoBucket  = "a missing bucket is no missing object"
	ruleWholeBody = "a download has the object's size"
	ruleOwnWrite  = "a conditional write has lost only to another content"
)

func TestSweepFindsMutants(t *testing.T) {
	t.Parallel()
	scenarios := slices.Concat(commandScenarios(t), nodeScenarios())
	wrong, unclear := errWrongData.Error(), errUnclear.Error()
	for name, c := range map[string]struct {
		undone  string
		without backupctl.Rule
		// The scenario's trials with that fault, made through the functions named by via, must show the symptom.
		scenario, via, symptom string
		fault                  simbucket.Fault
	}{
		"a dropped listing is sealed": {
			undone: ruleLastPage, scenario: "seal --lost", via: "ListLog", fault: simbucket.Dropped, symptom: wrong,
		},
		"a dropped listing is restored": {
			undone: ruleLastPage, scenario: "restore", via: "ListLog", fault: simbucket.Dropped, symptom: wrong,
		},
		"a dropped listing is recovered": {
			undone: ruleLastPage, scenario: "unattended recovery", via: "ListLog complete",
			fault: simbucket.Dropped, symptom: "not linearizable",
		},
		"a dropped listing hides a pin": {
			undone: ruleLastPage, scenario: "prune", via: "pinned", fault: simbucket.Dropped, symptom: wrong,
		},
		"a missing bucket is damage": {
			undone: ruleNoBucket, scenario: "restore of a tail", fault: simbucket.NoBucket, symptom: unclear,
		},
		"a short download is damage": {
			undone: ruleWholeBody, scenario: "verify --read-data", via: "Verify", fault: simbucket.Short,
			symptom: wrong,
		},
		"a write loses to itself": {
			undone: ruleOwnWrite, scenario: "seal --lost", fault: simbucket.Repeated, symptom: unclear,
		},
		"an unread snapshot is skipped": {
			without: backupctl.RuleKnownBase, scenario: "restore without a log",
			fault: simbucket.Dropped, symptom: wrong,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := scenarios[slices.IndexFunc(scenarios, func(s scenario) bool { return s.name == c.scenario })]
			for _, trial := range s.trials(t) {
				bypassed := func(function string) bool { return !strings.Contains(trial.callers, function) }
				if trial.fault != c.fault || slices.ContainsFunc(strings.Fields(c.via), bypassed) {
					continue
				}
				err := s.run(t, &injector{trial: trial, varies: s.varies, undone: c.undone, without: c.without})
				if err != nil && strings.Contains(err.Error(), c.symptom) {
					t.Logf("%s: %.200v", trial, err)
					return
				}
			}
			t.Error("the fault was not found")
		})
	}
}
