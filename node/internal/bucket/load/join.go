package load

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/message"
)

// joinedMeta names the epoch of the move that brought a withheld partition to this node. An initial member has none.
func joinedMeta(p int) string { return fmt.Sprint(withheldMeta, "/", p) }

// Join implements placement.Options.JoinUnloaded. If nothing has been acknowledged in p, a new member of the joint
// configuration c withholds it from then on, and loads it from the bucket like an initial member.
func (q *Quarantine) Join(ctx context.Context, p ring.Partition, c ring.Configuration) (unloaded bool, err error) {
	confirm := func() (bool, error) {
		epochs, err := q.Refresh(ctx)
		return epochs[int(p)] == c.Epoch, err
	}
	if slices.Contains(c.Members, q.o.Self) {
		return confirm()
	}
	if err := q.changing.Acquire(ctx, 1); err != nil {
		return false, err
	}
	defer q.changing.Release(1)
	defer q.joins.Add(1)
	withheld, _, _ := q.state()
	at, listed := slices.BinarySearch(withheld, int(p))
	if !listed || !q.o.Replica.Seedable(p) {
		q.o.Replica.Withhold(p, 0) // first, so that this node acknowledges nothing that the answer overlooks
		if unloaded, err = confirm(); unloaded {
			err = cluster.PutMeta(ctx, q.load.Meta, joinedMeta(int(p)), binary.BigEndian.AppendUint32(nil, c.Epoch))
		}
		if err != nil || !unloaded {
			if !listed {
				q.o.Replica.Release(p)
			}
			return false, err
		}
		if q.o.Replica.Withhold(p, c.Epoch); !listed {
			withheld = slices.Insert(slices.Clone(withheld), at, int(p))
			q.mu.Lock()
			q.withheld, q.published = withheld, false
			q.mu.Unlock()
		}
	}
	return true, q.publish(ctx, withheld, withheld)
}

// Follows reports whether p's members still follow the given epoch, so that no later one has chosen anything.
func (q *Quarantine) Follows(p ring.Partition, epoch uint32) bool {
	conf := q.o.Table.Configuration(p)
	for _, ids := range [][]ring.NodeID{conf.Members, conf.Next} {
		request := message.Request{Kind: message.Eras, Partition: p, Epoch: epoch, Timeout: probeTimeout}
		following := replicas.Succeeded(replicas.AskEach(context.Background(), q.o.Peers, ids, request))
		if !replicas.Cover.Met(q.o.Founding.Quorum, ids, following.Has) {
			return false
		}
	}
	return conf.Epoch == epoch
}
