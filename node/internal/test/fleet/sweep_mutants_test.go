package fleet

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"kai/node/internal/test/mutant"
)

// A sweepMutant turns off a rule that tells a failure of the bucket from an answer. One trial shows that.
type sweepMutant struct {
	name, mutant, scenario string
	// trial is a regular expression for the trial's description. via lists functions that make its request.
	trial, via string
	symptom    string
}

var sweepMutants = []sweepMutant{{
	name: "a dropped listing is sealed", mutant: "backup.LastPage", scenario: "seal --lost",
	trial: `list log/\w+/ #1 dropped`, via: "ListLog", symptom: errWrongData.Error(),
}, {
	name: "a dropped listing is restored", mutant: "backup.LastPage", scenario: "restore",
	trial: `list log/\w+/ #1 dropped`, via: "ListLog", symptom: errWrongData.Error(),
}, {
	name: "a dropped listing is recovered", mutant: "backup.LastPage", scenario: "unattended recovery",
	trial: `list log/\*/ #1 dropped`, via: "ListLog complete", symptom: notLinearizable,
}, {
	name: "a dropped listing hides a pin", mutant: "backup.LastPage", scenario: "prune",
	trial: `list pins/ #1 dropped`, via: "pinned", symptom: errWrongData.Error(),
}, {
	name: "a missing bucket is damage", mutant: "backup.NoBucket", scenario: "restore of a tail",
	trial: `list clusters/fleet/00000001/hibernations/ #1 no bucket`, symptom: errUnclear.Error(),
}, {
	name: "a short download is damage", mutant: "backup.WholeBody", scenario: "verify --read-data",
	trial: `read packs/\S+ #1 short`, via: "Verify", symptom: errWrongData.Error(),
}, {
	name: "a write loses to itself", mutant: "backup.OwnWrite", scenario: "seal --lost",
	trial: `write snapshots/lost-\S+/BEGIN #1 repeated, then an outage`, symptom: errUnclear.Error(),
}, {
	name: "an unread snapshot is skipped", mutant: "backupctl.KnownBase", scenario: "restore without a log",
	trial: `read snapshots/s4/MANIFEST #2 dropped`, symptom: errWrongData.Error(),
}}

func (m sweepMutant) describes(t trial) bool {
	bypasses := func(function string) bool { return !strings.Contains(t.callers, function) }
	return regexp.MustCompile("^"+m.trial+"$").MatchString(t.String()) &&
		!slices.ContainsFunc(strings.Fields(m.via), bypasses)
}

func TestSweepMutants(t *testing.T) {
	scenarios := slices.Concat(commandScenarios(t), nodeScenarios())
	for _, m := range sweepMutants {
		t.Run(m.name, func(t *testing.T) {
			s := scenarios[slices.IndexFunc(scenarios, func(s scenario) bool { return s.name == m.scenario })]
			mutant.Catch(t, m.symptom, func() error {
				trials := s.trials(t) // a mutant may change the lines that name a request
				i := slices.IndexFunc(trials, m.describes)
				if i < 0 {
					t.Fatalf("the scenario no longer has the trial %q through %q", m.trial, m.via)
				}
				t.Logf("%s in %s", trials[i], trials[i].callers)
				return s.run(t, &injector{trial: trials[i], varies: s.varies})
			}, m.mutant)
		})
	}
}
