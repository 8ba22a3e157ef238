package archive

import (
	"context"
	"errors"
	"slices"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/record"
)

// unavailableFor is how long a snapshot relies on one answer of Quarantine.Refresh.
const unavailableFor = 5 * time.Second

// Quarantine knows the partitions that the cluster could not load. *load.Quarantine implements it.
type Quarantine interface {
	// Refresh returns the partitions in which nothing has been acknowledged up to the epoch given for each.
	Refresh(context.Context) (map[int]uint32, error)
	// Follows reports whether no later epoch of p has chosen anything.
	Follows(p ring.Partition, epoch uint32) bool
	// Withheld reports whether the local replica lacks p.
	Withheld(p ring.Partition) bool
	Counts() (withheld, unavailable int)
}

var errWithheld = errors.New("this node has not loaded it from the initial snapshot; see kai doctor")

// unavailable returns backup.Options.Unavailable for one attempt at a snapshot. Without it, one partition would keep
// the writes to all others out of snapshots, and the cluster from hibernating.
func (a *Archiver) unavailable() func(context.Context, int) (string, bool, error) {
	q := a.o.Quarantine
	if q == nil {
		return nil
	}
	var epochs map[int]uint32
	var read time.Time
	return func(ctx context.Context, p int) (origin string, unavailable bool, err error) {
		if time.Since(read) >= unavailableFor {
			if epochs, err = q.Refresh(ctx); err != nil {
				return "", false, err
			}
			read = time.Now()
		}
		if epochs[p] == 0 {
			if q.Withheld(ring.Partition(p)) {
				read, err = time.Time{}, errWithheld
			}
			return "", false, err
		}
		if !q.Follows(ring.Partition(p), epochs[p]) {
			read = time.Time{}
			return "", false, errors.New("its members have changed or do not answer")
		}
		if flushed, err := a.originFlushed(ctx, ring.Partition(p)); err != nil || flushed {
			return "", flushed, err
		}
		return a.o.Founding.Snapshot, true, nil
	}
}

// originFlushed reports whether a flush has removed every value of the initial snapshot, so that none is missing.
func (a *Archiver) originFlushed(ctx context.Context, p ring.Partition) (bool, error) {
	eras := a.o.Eras
	if eras == nil {
		return false, nil
	}
	if err := eras.LearnEra(p); err != nil || eras.Era() == 0 {
		return false, err
	}
	if a.originCompleted.Load() == nil {
		b, err := a.o.Bucket(ctx)
		if err != nil {
			return false, err
		}
		origin, err := backup.Open(ctx, b, backup.BaseOf(a.o.Founding.Snapshot))
		if backup.IsDamage(err) {
			return false, nil
		} else if err != nil {
			return false, err
		}
		a.originCompleted.Store(&origin.Completed)
	}
	return record.Precedes(record.NewStamp(record.Ticks(*a.originCompleted.Load()), 0), eras.Era()), nil
}

// postponePrune keeps the older snapshots and the log while a partition may still need them.
func (a *Archiver) postponePrune() {
	if a.o.Quarantine == nil {
		return
	}
	if withheld, unavailable := a.o.Quarantine.Counts(); withheld+unavailable > 0 {
		a.pruneAfter(pruneRetry)
	}
}

// replaceIfServed asks for a new snapshot if the newest one lacks a partition that the cluster serves by now.
func (a *Archiver) replaceIfServed(ctx context.Context, newest *backup.Manifest) error {
	if a.o.Quarantine == nil || !a.health.partial {
		return nil
	}
	unavailable, err := a.o.Quarantine.Refresh(ctx)
	served := func(e backup.Entry) bool { return e.Unavailable != "" && unavailable[e.Partition] == 0 }
	if after := newest.Cut.Add(time.Nanosecond); err == nil && slices.ContainsFunc(newest.Entries, served) &&
		after.After(a.health.lost) {
		a.health.lost = after
	}
	return err
}
