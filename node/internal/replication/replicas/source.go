package replicas

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// Source is one node's replica of a partition at an epoch.
type Source struct {
	Node      ring.NodeID
	Partition ring.Partition
	Epoch     uint32
	// Ask sends a request to Node, with the caller's timeout and retries.
	Ask func(context.Context, ring.NodeID, message.Request) message.Reply
	// Trace is sent with the requests for pages.
	Trace [message.TraceLen]byte
}

// Sums returns the sums of the replica's leaves, and its purge fence. If own is not nil and the replica has the same
// sums, they are not transferred and the result is nil. The error wraps record.ErrCorrupt if a record is damaged.
func (s Source) Sums(ctx context.Context, own []uint64) (sums []uint64, fence record.Ballot, err error) {
	q := message.Request{Kind: message.Sums, Partition: s.Partition, Epoch: s.Epoch}
	if own != nil {
		q.Items = Root(own)
	}
	reply := s.Ask(ctx, s.Node, q)
	switch same := own != nil && len(reply.Items) == 0; {
	case reply.Status == message.Corrupt:
		err = record.ErrCorrupt
	case reply.Status != message.OK:
		err = failure(ctx, reply.Status)
	case !same && len(reply.Items) != 8*message.Leaves:
		err = fmt.Errorf("malformed reply of %d bytes", len(reply.Items))
	default:
		return ParseSums(reply.Items), field.ReplicaFence(&reply), nil
	}
	return nil, fence, fmt.Errorf("cannot read sums of partition %d from node %s: %w", s.Partition, s.Node, err)
}

func failure(ctx context.Context, status message.Status) error {
	return cmp.Or(ctx.Err(), errors.New(status.String()))
}

// Root returns the items of a Sums request that asks for the sums only if they differ from own.
func Root(own []uint64) []byte { return binary.LittleEndian.AppendUint64(nil, message.Root(own)) }

// ParseSums decodes the items of a reply to Sums.
func ParseSums(items []byte) (sums []uint64) {
	for ; len(items) >= 8; items = items[8:] {
		sums = append(sums, binary.LittleEndian.Uint64(items))
	}
	return sums
}

// Differing returns the leaves in which any of the others differs from own, in order. Nil sums equal own.
func Differing(own []uint64, others ...[]uint64) (leaves []int) {
	for leaf, sum := range own {
		if slices.ContainsFunc(others, func(theirs []uint64) bool { return theirs != nil && theirs[leaf] != sum }) {
			leaves = append(leaves, leaf)
		}
	}
	return leaves
}

// Leaves returns the set of the listed leaves.
func Leaves(list []int) *message.LeafSet {
	var set message.LeafSet
	for _, leaf := range list {
		set.Add(leaf)
	}
	return &set
}

// AllLeaves returns the set of all leaves.
func AllLeaves() *message.LeafSet {
	return (*message.LeafSet)(slices.Repeat([]byte{0xff}, len(message.LeafSet{})))
}
