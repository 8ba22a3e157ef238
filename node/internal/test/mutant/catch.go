// Package mutant lets tests turn on the faults that the simulators' build inserts into the product, to show that the
// checks detect them. The faults are edits in *.mutants files; see DESIGN.md.
package mutant

import (
	"errors"
	"strings"
	"testing"

	"kai/node/internal/test/simtest"
)

type switcher interface{ Store(on bool) }

// switches is set by the overlay.
var switches map[string]switcher

// Enable applies the named mutants to the whole process until the test ends. It skips the test in a build without
// mutants. In a test with "Mutant" in its name, violated invariants are expected and ignored.
func Enable(t *testing.T, names ...string) {
	t.Helper()
	prepare(t, names)
	if strings.Contains(t.Name(), "Mutant") {
		stop := simtest.RecordViolations()
		t.Cleanup(func() { _ = stop() })
	}
	set(names, true)
	t.Cleanup(func() { set(names, false) })
}

// Catch plays a story once with the named mutants. Its error, or a violated invariant, must contain the symptom.
func Catch(t *testing.T, symptom string, story func() error, names ...string) {
	t.Helper()
	prepare(t, names)
	if err := playWith(names, story); !shows(err, symptom) {
		t.Errorf("the mutant %v was not caught: want an error with %q, got %v", names, symptom, err)
	}
}

func prepare(t *testing.T, names []string) {
	t.Helper()
	if switches == nil {
		t.Skip("mutants need the simulators' build: run make mutants, or .dev/simtest")
	}
	for _, name := range names {
		if switches[name] == nil {
			t.Fatalf("unknown mutant %s: no *.mutants file has it", name)
		}
	}
	t.Setenv("KAI_TEST_MUTANTS", strings.Join(names, " ")) // fails in a parallel test
}

func set(names []string, on bool) {
	for _, name := range names {
		switches[name].Store(on)
	}
}

// playWith returns the error of a story with the named mutants, and the invariants that it has violated.
func playWith(names []string, story func() error) (err error) {
	set(names, true)
	defer set(names, false)
	stop := simtest.RecordViolations()
	defer func() { err = errors.Join(err, stop()) }()
	return story()
}

func shows(err error, symptom string) bool {
	return symptom != "" && err != nil && strings.Contains(err.Error(), symptom)
}
