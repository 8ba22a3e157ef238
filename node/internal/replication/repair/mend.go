package repair

import (
	"context"
	"errors"
	"math"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/record"
)

// own returns the local replica's sums. A corrupt record prevents that, so it is first rewritten if another member is
// available.
func (r *Repairer) own(ctx context.Context, p ring.Partition, c ring.Configuration) ([]uint64, error) {
	sums, err := r.sums(ctx, p, c, r.o.Self, nil)
	other := func(id ring.NodeID) bool { return id != r.o.Self && r.o.Peer(id).Healthy() }
	if errors.Is(err, record.ErrCorrupt) && slices.ContainsFunc(c.Members, other) {
		if err := r.mend(ctx, p, c); err != nil {
			return nil, err
		}
		return r.sums(ctx, p, c, r.o.Self, nil)
	}
	return sums, err
}

// mend rewrites every corrupt local record of p from the other members.
func (r *Repairer) mend(ctx context.Context, p ring.Partition, c ring.Configuration) error {
	var after []byte
	for ctx.Err() == nil {
		_, err := r.o.Local.Page(p, c.Epoch, after, replicas.AllLeaves(), math.MaxInt, func(uint64, []byte, []byte) error { return nil })
		var damaged *record.Damaged
		if !errors.As(err, &damaged) {
			return err
		}
		r.counters.Reconciled.Add(1)
		r.o.Rewrite(damaged.Key)
		after = damaged.Key
	}
	return ctx.Err()
}
