package archive

import (
	"cmp"
	"sync/atomic"
	"time"

	"kai/node/internal/replication/replica"
)

// defaultMargin is how far the clock of a deleting node may lag the one that set the cut, plus rounding.
const defaultMargin = replica.MaxLead + time.Second

// HorizonOptions configure a Horizon.
type HorizonOptions struct {
	PurgeAfter time.Duration    // minimum age of a purged tombstone; 0 disables purging
	Margin     time.Duration    // allowance for clock skew; 0 for the default
	Wall       func() time.Time // nil for time.Now
}

// Horizon decides which tombstones a node with a bucket may purge. A tombstone must be older than the newest usable
// snapshot and than every snapshot being restored; otherwise loading one would bring the deleted key back.
// It is safe for concurrent use.
type Horizon struct {
	o      HorizonOptions
	cut    atomic.Pointer[time.Time]
	pinned atomic.Bool
}

// NewHorizon returns a horizon that allows no purge until it has observed a snapshot.
func NewHorizon(o HorizonOptions) *Horizon {
	o.Margin = cmp.Or(o.Margin, defaultMargin)
	if o.Wall == nil {
		o.Wall = time.Now
	}
	return &Horizon{o: o}
}

// Observe sets the cuts of the newest usable snapshot and of the oldest pinned one; the zero time means none.
// The caller must read the pins after the snapshots, because a restore pins before it checks which is newest.
func (h *Horizon) Observe(newest, pinned time.Time) {
	held := !pinned.IsZero() && pinned.Before(newest)
	if held {
		newest = pinned
	}
	h.cut.Store(&newest)
	h.pinned.Store(held)
}

// Pinned reports whether a restore holds the horizon behind the newest snapshot.
func (h *Horizon) Pinned() bool { return h.pinned.Load() }

// Covered returns a time before which the newest usable snapshot holds all writes, or zero if none is known.
func (h *Horizon) Covered() time.Time {
	cut := h.cut.Load()
	if cut == nil || cut.IsZero() {
		return time.Time{}
	}
	return cut.Add(-h.o.Margin)
}

// PurgeAge returns how long a record must have been dead to be purged. It is 0 if purging is disabled, and
// negative while no usable snapshot is known: one in progress may still hold the record alive.
func (h *Horizon) PurgeAge() time.Duration {
	if h.o.PurgeAfter == 0 {
		return 0
	}
	cut := h.cut.Load()
	if cut == nil || cut.IsZero() {
		return -1
	}
	return max(h.o.PurgeAfter, h.o.Wall().Sub(*cut)+h.o.Margin)
}
