package fleet

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/continuous"
)

var errLogEndsEarly = errors.New("the log ends before the final snapshot")

func finalLogPlan(p *Plan) {
	wakePlan(1)(p)
	p.BackupInterval, p.BackupContinuous = time.Hour, 5*time.Second
}

// stopWithAFinalSnapshot checks that the previous snapshot and the log reach the cut of the final snapshot, from which
// the next start continues the log.
func stopWithAFinalSnapshot(e *episode) error {
	m, b := e.all()[0], e.refereeBucket.bucket
	e.setAll(m)
	e.sleep(time.Minute) // for the first snapshot, and then for rounds without changes
	e.stopAll()
	all, err := backup.List(e.ctx, b)
	if err != nil || len(all) < 2 {
		return fmt.Errorf("%d snapshots, want two: %v", len(all), err)
	}
	previous, final := all[len(all)-2].Manifest, all[len(all)-1].Manifest
	point, err := continuous.Open(e.ctx, b, continuous.Target{Base: previous, Cluster: final.Cluster}, nil)
	if err != nil {
		return err
	}
	if point.End.Before(final.Cut) {
		return fmt.Errorf("%w, by %s", errLogEndsEarly, final.Cut.Sub(point.End))
	}
	return e.replaceAll()
}

func TestLogReachesTheFinalSnapshot(t *testing.T) { tell(t, finalLogPlan, stopWithAFinalSnapshot) }

func TestMutantOfTheLogsLastRound(t *testing.T) {
	catch(t, errLogEndsEarly.Error(), finalLogPlan, stopWithAFinalSnapshot, "member.PassSnapshot")
}
