package fleet

import (
	"errors"
	"testing"
	"time"

	"kai/backup"
)

func writeDuringALimitedSnapshot(e *episode, limit *backup.Pace) error {
	if err := e.writeColdKeys(); err != nil {
		return err
	}
	e.sleep(5 * time.Minute) // the log has uploaded them
	m := e.all()[0]
	for began := e.now(); limit.Behind() < time.Minute && e.sleep(time.Second); {
		if e.now()-began > e.BackupInterval {
			return errors.New("the story needs a snapshot that waits for the limit")
		}
	}
	if _, err := e.firstRequest(m, setFirstKey); err != nil {
		return err
	}
	written := e.now()
	if e.sleep(4 * e.BackupContinuous); e.recoveryPoint() < written {
		return errors.New("the log waits for a snapshot's uploads")
	}
	return nil
}

func TestUploadLimitDoesNotDelayTheLog(t *testing.T) {
	limit := backup.NewPace(coldKeys * coldBytes / 120) // a snapshot of the cold keys takes two minutes
	tell(t, func(p *Plan) {
		wakePlan(1)(p)
		p.BackupInterval = 10 * time.Minute
		p.Tune = tune(func(b *backup.Bucket) { b.Up = limit })
	}, func(e *episode) error { return writeDuringALimitedSnapshot(e, limit) })
}
