package fleet

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"kai/backup"
)

// shortWakes adds the logs of many generations to one tail. Deletions precede the first compaction, and a flush the
// second. Both must keep hiding what the base holds.
func shortWakes(e *episode) error {
	if err := e.fillSnapshot(); err != nil {
		return err
	}
	e.sleep(backup.LogOverlap + e.BackupInterval) // only the base has the keys now
	return e.withoutSnapshots(func() error {
		e.change(e.all()[0], 0, 60)
		wakes := 30 / e.size
		for wake := range wakes {
			if wake == wakes/2 {
				e.flushThrough(e.all()[0], 0)
			}
			if err := e.cycle(3*time.Second, true); err != nil {
				return err
			}
			e.change(e.all()[0], wake, wake+6)
		}
		name, err := e.stopWithin(3 * time.Second)
		if err != nil {
			return err
		}
		t, err := backup.OpenTail(e.ctx, e.refereeBucket.bucket, name)
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(t.Logs, backup.TailLog.Compacted) || len(t.Logs) > 18 {
			return fmt.Errorf("the tail has %d logs, and was not compacted enough", len(t.Logs))
		}
		return e.replaceAll()
	})
}

func oneQuietMachine(p *Plan) {
	frequentSnapshots(p)
	slowLoads(p)
	p.Size, p.Replicas, p.Quiet = 1, 1, true
}

func TestShortWakesCompactTheTail(t *testing.T) {
	t.Run("one machine", func(t *testing.T) { tell(t, oneQuietMachine, shortWakes) })
	t.Run("three machines under load", func(t *testing.T) { tell(t, frequentSnapshots, shortWakes) })
}

func TestCompactionMutants(t *testing.T) {
	for _, name := range []string{"tail.CompactedFlush", "tail.CompactedTombstones"} {
		t.Run(name, func(t *testing.T) { catch(t, notLinearizable, oneQuietMachine, shortWakes, name) })
	}
}
