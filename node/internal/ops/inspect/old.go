package inspect

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/query"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
)

// oldTimeout bounds all reads from replicas of release 2f1a035, one of which may bring a value.
const oldTimeout = 5 * time.Second

// readOldReplicas fills in the replicas that answer no queries, by ordinary reads, which make no promise. A ballot
// identifies a state, so a value is transferred only if no other replica has described that ballot.
func (in *Inspector) readOldReplicas(ctx context.Context, l *location) {
	ctx, cancel := context.WithTimeout(ctx, oldTimeout)
	defer cancel()
	var old []*replicaHead
	var reading sync.WaitGroup
	for i := range l.replicas {
		if r := &l.replicas[i]; errors.Is(r.err, query.ErrUnsupported) {
			old = append(old, r)
			reading.Go(func() { r.head, r.err = in.read(ctx, l, r.node, true) })
		}
	}
	reading.Wait()
	for _, r := range old {
		if !r.readable() || r.Ballot.IsZero() {
			continue
		}
		described := slices.IndexFunc(l.replicas, func(o replicaHead) bool {
			return o.readable() && o.Ballot == r.Ballot && o.Version != 0
		})
		if described < 0 {
			r.head, r.err = in.read(ctx, l, r.node, false)
			continue
		}
		r.head = l.replicas[described].head
		r.Detail = ""
	}
}

// read asks one replica for a record, or with digest for its ballot.
func (in *Inspector) read(ctx context.Context, l *location, node ring.NodeID, digest bool) (head, error) {
	q := message.Request{
		Kind: message.Read, Bulk: !digest, Partition: l.partition, Epoch: l.conf.Epoch,
		Key: l.key, Hash: ring.Hash(l.key), Timeout: oldTimeout,
	}
	field.BallotOnly.Set(&q, digest)
	reply := replicas.Ask(ctx, in.o.Peers(node), q)
	switch {
	case reply.Status == message.Corrupt:
		return corruptHead, nil
	case reply.Status == message.TimedOut:
		return head{}, query.ErrTimeout
	case reply.Status != message.OK:
		return head{}, fmt.Errorf("the node runs an earlier release, and a read failed (%s)", reply.Status)
	case len(reply.Record) > 0:
		return headOf(reply.Record, 0), nil
	}
	return head{Ballot: reply.Ballot}, nil
}
