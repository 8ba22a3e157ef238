package placement

import (
	"context"

	"kai/node/internal/contract"
	"kai/node/internal/storage/basefile"
	"kai/node/ring"
)

// This file completes what other programs pass through the released API. A member needs none of it.

// adapt fills in the functions that may be nil, and returns the local replica with all methods of its contract.
func (o *Options) adapt() contract.Receiver {
	if o.ReadSnapshot == nil && o.Preload != nil {
		o.ReadSnapshot = withoutCut(o.Preload)
	}
	falseIfNil(&o.Full, &o.DiskFull)
	falseIfNil(&o.Unthrottled, &o.Unavailable, &o.Pressing)
	if complete, ok := o.Local.(contract.Receiver); ok {
		return complete
	}
	return narrowLocal{o.Local}
}

func falseIfNil[T any](predicates ...*func(T) bool) {
	for _, p := range predicates {
		if *p == nil {
			*p = func(T) bool { return false }
		}
	}
}

// narrowLocal learns records one by one.
type narrowLocal struct{ Local }

func (narrowLocal) Receive(context.Context, ring.Partition, uint32, int) basefile.Sink { return nil }
