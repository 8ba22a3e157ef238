package repair

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"kai/node/internal/mutant"
	"kai/node/message"
	"kai/node/record"
	"kai/node/ring"
)

// Merger reads partitions for a final snapshot. It merges the replicas by ballot and writes nothing, so unlike Gather
// it works without a write quorum, on sealed replicas, during a move, and on a node that is not a member.
// It is not safe for concurrent use.
type Merger struct {
	r      *Repairer
	quorum ring.Quorum

	// The result of the last Sums.
	partition ring.Partition
	epoch     uint32
	replicas  []replicaSums
}

type replicaSums struct {
	id   ring.NodeID
	sums []uint64
}

// Merger returns a new Merger.
func (r *Repairer) Merger(quorum ring.Quorum) *Merger { return &Merger{r: r, quorum: quorum} }

// Sums returns one sum for each leaf of p. It reads every member that answers and needs N-W+1 of them, which include
// a holder of each acknowledged write. A leaf on which the members differ gets a sum that no earlier snapshot has.
func (m *Merger) Sums(ctx context.Context, p ring.Partition) ([]uint64, error) {
	m.replicas = nil
	c := m.r.o.Configuration(p)
	replicas, err := m.ask(ctx, p, c, c.Members)
	if err == nil && len(c.Next) > 0 {
		// The old members hold every write of this epoch. The new ones confirm that no later epoch has taken any.
		_, err = m.ask(ctx, p, c, c.Next)
	}
	if err != nil {
		return nil, err
	}
	if q := m.quorum.For(len(c.Members)); len(replicas) > q.N-q.W+1 { // one can be spared
		failed, _ := m.r.unreadable.Load(p)
		replicas = slices.DeleteFunc(replicas, func(r replicaSums) bool { return r.id == failed })
	}
	if mutant.Disables(m.r.o.Without, RuleMerge) {
		replicas = replicas[:1]
	}
	m.partition, m.epoch, m.replicas = p, c.Epoch, replicas
	sums := make([]uint64, message.Leaves)
	for leaf, first := range replicas[0].sums {
		sums[leaf] = first
		for _, other := range replicas[1:] {
			if sum := other.sums[leaf]; sum != first {
				both := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, sums[leaf]), sum)
				sums[leaf] = ring.Hash(both) | 1 // zero means empty
			}
		}
	}
	return sums, nil
}

// summed calls Sums unless its last result is that of p.
func (m *Merger) summed(ctx context.Context, p ring.Partition) (err error) {
	if m.replicas == nil || m.partition != p {
		_, err = m.Sums(ctx, p)
	}
	return err
}

// ask returns the sums of the nodes that answer, the local replica first.
func (m *Merger) ask(
	ctx context.Context, p ring.Partition, c ring.Configuration, ids []ring.NodeID,
) (replicas []replicaSums, failed error) {
	for _, id := range ids {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if !m.r.o.Peer(id).Healthy() {
			failed = errors.Join(failed, fmt.Errorf("node %s is unavailable", id))
			continue
		}
		sums, err := m.r.sums(p, c, id, nil)
		if err != nil {
			failed = errors.Join(failed, err)
			continue
		}
		replicas = append(replicas, replicaSums{id, sums})
		if last := len(replicas) - 1; id == m.r.o.Self {
			replicas[0], replicas[last] = replicas[last], replicas[0]
		}
	}
	if q := m.quorum.For(len(ids)); len(replicas) <= q.N-q.W {
		return nil, fmt.Errorf("%d of %d replicas answer, but %d are needed: %w", len(replicas), q.N, q.N-q.W+1, failed)
	}
	return replicas, nil
}

// Records is Own for the merged replicas: it yields the state with the highest ballot for each key of the leaves.
// It holds one page for each replica, and reads a leaf from several replicas only if they differ.
func (m *Merger) Records(
	ctx context.Context, p ring.Partition, leaves []int,
	yield func(hash uint64, key, enc []byte) error, pause func() error,
) error {
	if err := m.summed(ctx, p); err != nil {
		return err
	}
	cursors := make([]cursor, len(m.replicas))
	for i, replica := range m.replicas {
		c := &cursors[i]
		c.id = replica.id
		for _, leaf := range leaves {
			if i == 0 || replica.sums[leaf] != m.replicas[0].sums[leaf] {
				c.leaves.Add(leaf)
				c.more = true
			}
		}
	}
	var key []byte // the last one yielded
	for size := 0; ; {
		var next *cursor
		for i := range cursors {
			c := &cursors[i]
			if bytes.Equal(c.key, key) {
				if err := m.advance(ctx, c); err != nil {
					m.r.unreadable.Store(p, c.id)
					return fmt.Errorf("cannot read records of node %s: %w", c.id, err)
				}
			}
			if c.key != nil && (next == nil || c.before(next)) {
				next = c
			}
		}
		if next == nil {
			return nil
		}
		key = next.key
		if err := yield(ring.Hash(key), key, next.enc); err != nil {
			return err
		}
		if size += len(key) + len(next.enc); size >= ownPage {
			size = 0
			if err := pause(); err != nil {
				return err
			}
		}
	}
}

// cursor iterates over one replica's records in key order.
type cursor struct {
	id       ring.NodeID
	leaves   message.LeafSet
	key, enc []byte // nil before the first record and after the last
	rows     []byte // the rest of the page
	more     bool   // another page follows
}

// before orders by key, and the states of one key from newest to oldest.
func (c *cursor) before(o *cursor) bool {
	order := bytes.Compare(c.key, o.key)
	return order < 0 || order == 0 && record.PeekBallot(o.enc).Less(record.PeekBallot(c.enc))
}

func (m *Merger) advance(ctx context.Context, c *cursor) error {
	var ok bool
	if len(c.rows) == 0 && c.more {
		if err := ctx.Err(); err != nil {
			return err
		}
		reply := m.r.send(c.id, message.Request{
			Kind: message.Transfer, Partition: m.partition, Epoch: m.epoch, Key: c.key, Items: c.leaves[:],
		})
		if reply.Status != message.OK {
			return errors.New(reply.Status.String())
		}
		if c.rows, c.more, ok = message.OpenPage(reply.Items); !ok || c.more && len(c.rows) == 0 {
			return errors.New("malformed page")
		}
	}
	if len(c.rows) == 0 {
		c.key, c.enc = nil, nil
		return nil
	}
	if c.key, c.enc, c.rows, ok = message.NextRow(c.rows); !ok {
		return record.ErrCorrupt
	}
	return nil
}
