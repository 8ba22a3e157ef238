package repair

import (
	"context"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/damage"
)

// quietLocal is a local replica without damage, dead records or recent changes. Its other methods panic.
type quietLocal struct{ Local }

func (quietLocal) Mortals(ring.Partition) uint32            { return 0 }
func (quietLocal) MortalBytes(ring.Partition) int64         { return 0 }
func (quietLocal) Born() (keys, bytes int64)                { return 0, 0 }
func (quietLocal) EarlierSums(ring.Partition, int) []uint64 { return nil }
func (quietLocal) Damage(ring.Partition) damage.Kind        { return damage.None }

// newRepairer is New for a test that sets only the options which it is about. The others are those of a node that has
// room on all disks and no snapshot, and does not purge.
func newRepairer(o Options) *Repairer {
	if o.Local == nil {
		o.Local = quietLocal{}
	}
	if o.Full == nil {
		o.Full = func() bool { return false }
	}
	if o.PurgeAge == nil {
		o.PurgeAge = func() time.Duration { return 0 }
	}
	o.Hinted = func(ring.Partition) {}
	o.Snapshot = func(context.Context, ring.Partition, func([]byte)) (time.Time, error) { return time.Time{}, nil }
	return New(o)
}
