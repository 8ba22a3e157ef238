package placement

import (
	"context"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/basefile"
)

// oneByOne is the part of a Local that takes no base files.
type oneByOne struct{}

func (oneByOne) Receive(context.Context, ring.Partition, uint32, int) basefile.Sink { return nil }

func falseIfNil[T any](predicates ...*func(T) bool) {
	for _, p := range predicates {
		if *p == nil {
			*p = func(T) bool { return false }
		}
	}
}

// newMover is NewMover for a test that sets only the options which it is about. The others are those of a healthy
// cluster whose nodes never change.
func newMover(o Options) *Mover {
	falseIfNil(&o.Gone, &o.Full, &o.DiskFull)
	falseIfNil(&o.Unthrottled, &o.Unavailable, &o.Pressing)
	if o.Renew == nil {
		o.Renew = func([]byte) bool { return true }
	}
	if o.Everybody == nil {
		o.Everybody = func() []ring.NodeID { return nil }
	}
	if o.Backlogged == nil {
		o.Backlogged = func() bool { return false }
	}
	if o.Changed == nil {
		o.Changed = func() <-chan struct{} { return nil }
	}
	return NewMover(o)
}

// newSightings does the same for NewSightings.
func newSightings(o SightingsOptions) *Sightings {
	falseIfNil(&o.Departed)
	if o.Leaves == nil {
		o.Leaves = func() bool { return false }
	}
	if o.Held == nil {
		o.Held = func(ring.NodeID) int { return 1 }
	}
	return NewSightings(o)
}
