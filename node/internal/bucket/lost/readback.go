package lost

import (
	"context"
	"errors"
	"fmt"

	"kai/backup"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/catalog"
	"kai/node/record"
)

// DamagedError means that a snapshot could not be read back. Faults is not empty.
type DamagedError struct {
	Snapshot string
	Faults   []backup.Fault
}

func (e *DamagedError) Error() string {
	more := ""
	if len(e.Faults) > 1 {
		more = fmt.Sprintf(", and %d more", len(e.Faults)-1)
	}
	return fmt.Sprintf("snapshot %s cannot be read in full (%s%s)", e.Snapshot, e.Faults[0], more)
}

func (w Workflow) readBack(ctx context.Context, m *backup.Manifest) (count catalog.Count, err error) {
	if w.ReadBack != nil {
		count, err = w.ReadBack(ctx, m)
	} else {
		count, err = w.ReadRecords(ctx, m, func(p int) bool { return m.Entries[p].Unavailable == "" })
	}
	if errors.As(err, new(*DamagedError)) {
		err = fmt.Errorf("%w: name an older snapshot from kai backup list, or start a cluster under another "+
			"KAI_CLUSTER and run kai backup restore --partial", err)
	}
	return count, err
}

// ReadRecords reads and counts records the way a bootstrapping node loads them, so it tolerates damage in bytes that m
// does not use. Other damage is a *DamagedError.
func (w Workflow) ReadRecords(ctx context.Context, m *backup.Manifest, want func(int) bool) (catalog.Count, error) {
	count, done, total := catalog.Count{Exact: true}, 0, 0
	for _, e := range m.Entries {
		if want(e.Partition) {
			total += int(e.Records)
		}
	}
	step, finish := w.Progress.Start("reading", "entries")
	defer finish()
	step(0, total)
	read, err := backup.Restore(ctx, w.Bucket, m, want, true, func(_ context.Context, _ int, all []backup.Item) error {
		for _, item := range all {
			if record.Internal(item.Key) {
				continue
			}
			if err := record.Check(item.Key, item.Value); err != nil {
				return err
			}
			if archive.IsUserRecord(item.Key, item.Value) {
				count.Records++
			}
		}
		done += len(all)
		step(done, total)
		return nil
	})
	if err != nil {
		return count, err
	}
	return count, readError(m.Snapshot, read.Faults)
}

// readError tells damage from a bucket that is merely failing, which is no reason to give up a snapshot.
func readError(snapshot string, faults []backup.Fault) error {
	for _, f := range faults {
		if !backup.IsDamage(f.Err) && !errors.Is(f.Err, backup.ErrKey) {
			return fmt.Errorf("cannot read snapshot %s: %w; check the bucket and try again", snapshot, f.Err)
		}
	}
	if len(faults) > 0 {
		return &DamagedError{snapshot, faults}
	}
	return nil
}
