package fleet

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"kai/backup"
)

var errPruned = errors.New("a prune has deleted what the next generation needs")

// pruneHard deletes all that it may, and then reads what empty nodes would resume from.
func (e *episode) pruneHard() error {
	b, o := e.refereeBucket.bucket, backup.PruneOptions{Keep: 1, Grace: time.Second, Dependent: backup.LogPruner{}}
	for range 2 { // the first one condemns packs
		e.sleep(2 * time.Second)
		if _, err := backup.Prune(e.ctx, b, o); err != nil {
			return err
		}
	}
	name := e.hibernatedWith()
	m, err := backup.Open(e.ctx, b, backup.BaseOf(name))
	if err == nil {
		discard := func(context.Context, int, []backup.Item) error { return nil }
		_, err = backup.Restore(e.ctx, b, m, func(int) bool { return true }, false, discard)
	}
	if err = errors.Join(err, backup.CheckResumable(e.ctx, b, name)); err != nil {
		return fmt.Errorf("%w: %w", errPruned, err)
	}
	return nil
}

// pruneBetweenSnapshots leaves a generation whose snapshot has only the packs of a pruned one.
func pruneBetweenSnapshots(e *episode) error {
	err := e.writeColdKeys()
	for i := 0; i < 2 && err == nil; i++ {
		e.together(e.all(), 0, func(m *machine) { m.shutDown(e.ample()) })()
		if err = e.pruneHard(); err == nil {
			err = e.replaceAll()
		}
	}
	return err
}

// pruneBetweenTails passes generations that load nothing, and so depend on the first one's snapshot and on all logs.
func pruneBetweenTails(e *episode) (err error) {
	defer during(&e.outages.slowLoad)()
	for i := 0; i < 4 && err == nil; i++ {
		e.change(e.all()[0], 20*i, 20*i+30)
		if _, err = e.stopWithin(3 * time.Second); err == nil {
			err = e.pruneHard()
		}
		if err == nil {
			err = e.replaceAll()
		}
	}
	return err
}

// pruneBelowANewerSnapshot adds a snapshot that has completed after the hibernation's, but is not recorded for it.
func pruneBelowANewerSnapshot(e *episode) error {
	e.setAll(e.all()[0])
	if _, err := e.stopWithin(3 * time.Second); err != nil {
		return err
	}
	b := e.refereeBucket.bucket
	base, err := backup.Open(e.ctx, b, backup.BaseOf(e.hibernatedWith()))
	if err != nil {
		return err
	}
	for _, key := range e.bucket.Keys("pins/") { // those of the killed nodes would expire after an hour
		if err := b.Delete(e.ctx, key); err != nil {
			return err
		}
	}
	e.sleep(2 * time.Second)
	founding, _ := e.newest()
	_, err = backup.New(backup.Options{
		Bucket: b, Cluster: founding.ClusterID, Node: "late", Partitions: base.Partitions, Leaves: base.Leaves,
		Source: emptySource(base.Leaves), Patience: time.Hour, Look: time.Second, Logger: slog.New(slog.DiscardHandler),
	}).Take(e.ctx, "unrecorded", func(int) time.Duration { return 0 })
	if err = errors.Join(err, e.pruneHard()); err != nil {
		return err
	}
	return e.replaceAll()
}

// pruneBelowALaterSnapshot does the same in a generation whose tail extends its origin.
func pruneBelowALaterSnapshot(e *episode) error {
	e.together(e.all(), 0, func(m *machine) { m.terminate(e.ample()) })()
	defer during(&e.outages.slowLoad)()
	if err := e.replaceAll(); err != nil {
		return err
	}
	e.setAll(e.all()[0])
	e.sleep(2 * backup.LogOverlap)
	return pruneBelowANewerSnapshot(e)
}

// emptySource is a backup.Source with so many leaves and no records.
type emptySource int

func (s emptySource) Sums(context.Context, int) ([]uint64, error) { return make([]uint64, s), nil }

func (emptySource) Changes(
	ctx context.Context, p int, since []backup.LeafSum, yield func(backup.Change) error, pause func() error,
) ([]int, error) {
	return backup.NoChangeIndex{}.Changes(ctx, p, since, yield, pause)
}

func (emptySource) Records(context.Context, int, []int, func(backup.Record) error, func() error) error {
	return nil
}

func TestPruneKeepsWhatLaterGenerationsNeed(t *testing.T) {
	t.Run("inherited packs", func(t *testing.T) { tell(t, quickLoads, pruneBetweenSnapshots) })
	t.Run("a chain of tails", func(t *testing.T) { tell(t, quickLoads, pruneBetweenTails) })
	t.Run("a tail's base", func(t *testing.T) { tell(t, quickLoads, pruneBelowANewerSnapshot) })
	t.Run("a tail's log", func(t *testing.T) { tell(t, quickLoads, pruneBelowALaterSnapshot) })
}

func TestPruneMutants(t *testing.T) {
	run := func(name string, story func(*episode) error) {
		t.Run(name, func(t *testing.T) { catch(t, errPruned.Error(), quickLoads, story, name) })
	}
	run("backup.KeepInheritedPacks", pruneBetweenSnapshots)
	run("backup.KeepBeginnings", pruneBelowANewerSnapshot)
	run("backup.KeepLogOfTail", pruneBelowALaterSnapshot)
}
