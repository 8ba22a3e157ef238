package fleet

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"kai/backup"
)

var errLogHeld = errors.New("the log waits for the load, and the node says so")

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
		if says := node.Data().BackupStatus().LastError; !strings.Contains(says, "the log has not begun") {
			return fmt.Errorf("the recovery point is old, but the node says %q", says)
		}
		return errLogHeld
	}
	e.together(e.all(), 0, (*machine).lose)()
	e.launch(3, time.Second)
	return e.recover()
}

func limitedLoads(p *Plan) {
	quickLoads(p)
	p.Tune = tune(func(b *backup.Bucket) { b.Down = backup.NewPace(coldKeys * coldBytes / 120) })
}

func TestDownloadLimitDoesNotDelayTheLog(t *testing.T) {
	tell(t, limitedLoads, writeDuringALimitedLoad)
}

func TestDownloadLimitMutant(t *testing.T) {
	catch(t, errLogHeld.Error(), limitedLoads, writeDuringALimitedLoad, "backup.LimitsMetadata")
}
