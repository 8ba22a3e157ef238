package nodetest

import (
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

// limit fails the test if more than a percentage of the checks were excused. what names them.
func (e excuses) limit(t *testing.T, what string, percent int) {
	t.Helper()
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
