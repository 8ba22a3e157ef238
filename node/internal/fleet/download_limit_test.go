//go:build mutants

package fleet

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"kai/backup"
)

var errLogHeld = errors.New("the log waits for the load")

// writeDuringALimitedLoad resumes with a download limit at which the load takes minutes, and then loses all machines.
func writeDuringALimitedLoad(e *episode) error {
	if err := e.writeColdKeys(); err != nil {
		return err
	}
	e.together(e.all(), 0, func(m *machine) { m.terminate(e.ample()) })()
	if err := e.awaitReady(e.launch(3, time.Second)...); err != nil {
		return err
	}
	e.setAll(e.all()[0])
	written := e.now()
	e.sleep(8 * e.BackupContinuous)
	node := e.all()[0].running()
	if node.Admin.LocalStatus().Loading == nil {
		return errors.New("the story needs a load that is under way")
	}
	if e.recoveryPoint() < written {
		return fmt.Errorf("%w, and the node says %q", errLogHeld, node.Data().BackupStatus().LastError)
	}
	e.together(e.all(), 0, (*machine).lose)()
	e.launch(3, time.Second)
	return e.recover()
}

func TestDownloadLimitDoesNotDelayTheLog(t *testing.T) {
	plan := func(mutate func(*backup.Bucket)) Plan {
		return storyPlan(func(p *Plan) {
			p.LoadTime, p.Tune = time.Millisecond, tune(func(b *backup.Bucket) {
				b.Down = backup.NewPace(coldKeys * coldBytes / 120)
				mutate(b)
			})
		})
	}
	story := func(f *fleet) error { return writeDuringALimitedLoad(&episode{fleet: f}) }
	t.Run("with the rule", func(t *testing.T) {
		t.Parallel()
		plan := plan(func(*backup.Bucket) {})
		if r := simulate(t, func() Result { return play(plan, story) }); r.Err != nil {
			report(t, plan, r)
		}
	})
	t.Run("without the rule", func(t *testing.T) {
		t.Parallel()
		r := simulate(t, func() Result { return play(plan(backup.WithLimitedMetadata), story) })
		if !errors.Is(r.Err, errLogHeld) || !strings.Contains(r.Err.Error(), "the log has not begun") {
			t.Errorf("want a log that is held and says so, got: %v", r.Err)
		}
	})
}
