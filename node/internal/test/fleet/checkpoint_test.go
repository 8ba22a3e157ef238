package fleet

import (
	"errors"
	"fmt"
	"testing"
	"time"
)

func (e *episode) counted(event string) int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.events[event]
}

func (e *episode) setSome(m *machine, first, end int, expiry time.Duration) {
	_ = e.through(m, func(c *client) error { // the history judges the writes
		for _, key := range keyNames(first, end) {
			c.set(key, expiry)
		}
		return nil
	})
}

// quietRestarts has nothing to purge yet, and no snapshot but those that a story waits for.
func quietRestarts(p *Plan) {
	persistentDisks(p)
	p.Quiet, p.BackupInterval = true, 10*time.Minute
}

// restartsScan counts the scans of partitions from some restarts to the end of the next snapshot.
func restartsScan(e *episode, restart func() error) (scans int, err error) {
	err = e.writeColdKeys()
	e.setSome(e.all()[0], 0, allKeys, 24*time.Hour)
	if err = errors.Join(err, e.awaitKnownSnapshot(time.Now().Add(2*time.Minute))); err != nil {
		return 0, err
	}
	e.sleep(2 * time.Minute) // one scan finds when those expire
	e.setSome(e.all()[0], 0, 4, 0)
	e.sleep(time.Minute)
	before := e.counted(scanEvent)
	if err := restart(); err != nil {
		return 0, err
	}
	e.setSome(e.all()[0], 4, 8, 0)
	if e.sleep(20 * time.Second); e.now()-e.recoveryPoint() > 3*e.BackupContinuous {
		return 0, errors.New("continuous backup has not resumed")
	}
	err = e.awaitKnownSnapshot(time.Now())
	return e.counted(scanEvent) - before, err
}

func TestOrderlyRestartScansNothing(t *testing.T) {
	for name, restart := range map[string]func(*episode) error{
		"in turn": func(e *episode) error {
			for _, m := range e.all() {
				m.shutDown(e.ample())
				m.restart(0)
				if err := e.awaitReady(m); err != nil {
					return err
				}
			}
			return nil
		},
		"together": func(e *episode) error {
			e.stopAll()
			e.together(e.all(), 0, func(m *machine) { m.restart(0) })()
			return e.awaitReady(e.all()...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			tell(t, quietRestarts, func(e *episode) error {
				scans, err := restartsScan(e, func() error { return restart(e) })
				if err == nil && scans > 0 {
					err = fmt.Errorf("%d partitions were scanned", scans)
				}
				return err
			})
		})
	}
}

func TestRestartAfterACrashScans(t *testing.T) {
	tell(t, quietRestarts, func(e *episode) error {
		scans, err := restartsScan(e, func() error {
			e.all()[0].losePower()()
			e.sleep(20 * time.Second)
			return e.awaitReady(e.all()...)
		})
		if err == nil && scans < e.Partitions {
			err = fmt.Errorf("only %d partitions were scanned", scans)
		}
		return err
	})
}

// crashAfterAnOrderlyRestart brings back a summary that later writes have outdated.
func crashAfterAnOrderlyRestart(e *episode) error {
	m := e.all()[0]
	e.setAll(m)
	e.sleep(time.Minute)
	m.shutDown(e.ample())
	m.restart(0)
	err := e.awaitReady(m)
	e.setAll(m)
	m.losePower()()
	e.sleep(20 * time.Second)
	if err = errors.Join(err, e.awaitReady(m)); err != nil {
		return err
	}
	if p, wrong := m.running().wrongSums(); wrong {
		return fmt.Errorf("partition %d has wrong sums", p)
	}
	return nil
}

// loseTheLogWhileStopped removes objects that the journals no longer cover. The nodes must notice the gap.
func loseTheLogWhileStopped(e *episode) error {
	if err := e.fillSnapshot(); err != nil {
		return err
	}
	e.setAll(e.all()[0])
	e.sleep(time.Minute)
	err := e.withoutSnapshots(func() error {
		e.stopAll()
		return nil
	})
	for _, key := range e.bucket.Keys("log/") {
		err = errors.Join(err, e.refereeBucket.bucket.Delete(e.ctx, key))
	}
	for _, key := range e.bucket.Keys("snapshots/final-") { // the nodes would complete it
		err = errors.Join(err, e.refereeBucket.bucket.Delete(e.ctx, key))
	}
	e.together(e.all(), 0, func(m *machine) { m.restart(0) })()
	if err = errors.Join(err, e.awaitReady(e.all()...)); err != nil {
		return err
	}
	e.sleep(3 * time.Minute)
	return e.recoverWithoutLoss()
}

var checkpointStories = []struct {
	mutant, symptom string
	story           func(*episode) error
}{
	{"checkpoint.Current", "wrong sums", crashAfterAnOrderlyRestart},
	{"continuous.JournalWithMark", notLinearizable, loseTheLogWhileStopped},
}

func TestCheckpoint(t *testing.T) {
	for _, s := range checkpointStories {
		t.Run(s.mutant, func(t *testing.T) { tell(t, quietRestarts, s.story) })
	}
}

func TestCheckpointMutants(t *testing.T) {
	for _, s := range checkpointStories {
		t.Run(s.mutant, func(t *testing.T) { catchForced(t, s.symptom, quietRestarts, s.story, s.mutant) })
	}
}
