package sim

import (
	"os"
	"testing"

	"github.com/anishathalye/porcupine"
)

// excuses counts the checks of a test, and those that it had to skip or excuse. A run that excuses most of its checks
// passes whatever the product does.
type excuses struct{ checks, excused int }

// minSample is the fewest checks whose share of excuses says something.
const minSample = 100

func (e *excuses) count(excused bool) {
	e.checks++
	if excused {
		e.excused++
	}
}

func (e *excuses) add(other excuses) {
	e.checks += other.checks
	e.excused += other.excused
}

// defaultSeeds reports whether the tests play the seeds of make test.
func defaultSeeds() bool { return os.Getenv("SEED") == "" && os.Getenv("SEEDS") == "" }

// requireOne fails the test if the default seeds gave a check no occasion, or excused it every time. Other seeds may
// do that by chance. what names the excused checks.
func (e excuses) requireOne(t *testing.T, what string) {
	t.Helper()
	if e.excused == e.checks && defaultSeeds() {
		t.Errorf("a check never ran: %d of %d %s. Give it an occasion that is not excused", e.excused, e.checks, what)
	}
}

// limit is requireOne, and also fails the test if more than a percentage of the checks were excused.
func (e excuses) limit(t *testing.T, what string, percent int) {
	t.Helper()
	e.requireOne(t, what)
	if 100*e.excused > percent*e.checks && !replaying() {
		t.Errorf("%d of %d %s; at most %d%% may be", e.excused, e.checks, what, percent)
	} else {
		t.Logf("%d of %d %s", e.excused, e.checks, what)
	}
}

// indefinite names the operations that tell a model nothing, or only that they may have happened.
const indefinite = "operations failed or had an unknown outcome"

func indefiniteOperations(recorded []porcupine.Operation, unknown, denied int) excuses {
	e := excuses{unknown + denied, unknown + denied}
	for _, op := range recorded {
		if !op.Output.(output).unknown {
			e.checks++
		}
	}
	return e
}

func (h *history) excuses() excuses { return indefiniteOperations(h.ops, h.unknown, h.denied) }
