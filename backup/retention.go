package backup

import (
	"context"
	"time"
)

// Retention keeps snapshots by age, in addition to PruneOptions.Keep. Each field is a number of periods in UTC; weeks
// start on Monday. The first snapshot of each of the most recent periods that have one is kept. Periods without a
// snapshot do not count, so a cluster that is stopped for a month loses nothing.
type Retention struct{ Hourly, Daily, Weekly int }

// selects adds the snapshots that r keeps to keep. The snapshots belong to one cluster and are ordered oldest first.
//
// Keeping the first of a period rather than the last means that the choice never changes once it is made.
func (r Retention) selects(snapshots []Begin, keep map[string]bool) {
	const day = 24 * time.Hour
	// Truncate counts from the zero time, which is a Monday.
	for period, count := range map[time.Duration]int{time.Hour: r.Hourly, day: r.Daily, 7 * day: r.Weekly} {
		for i := len(snapshots) - 1; i >= 0 && count > 0; i-- {
			if i == 0 || snapshots[i-1].Cut.Before(snapshots[i].Cut.Truncate(period)) {
				keep[snapshots[i].Snapshot] = true
				count--
			}
		}
	}
}

// Retained is a complete snapshot that a prune keeps.
type Retained struct {
	Begin
	// Recent is set for the newest PruneOptions.Keep snapshots of a cluster and those held in their place, and for
	// snapshots that a restore has pinned, that start a generation or that PruneOptions.Window needs. It is not set for
	// those kept only by age.
	Recent bool
}

// Dependent owns objects outside snapshots/ and packs/ that are useful only together with a snapshot.
type Dependent interface {
	// Prune deletes the objects that none of the retained snapshots needs, or only counts them if o.DryRun is set.
	// The snapshots are those of all clusters, oldest first. It is called after obsolete snapshots were removed, and
	// not at all if any metadata was unreadable.
	Prune(ctx context.Context, b *Bucket, o PruneOptions, retained []Retained) (objects int, bytes int64, err error)
}
