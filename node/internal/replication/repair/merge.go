package repair

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/message"
	"kai/node/record"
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
	found, err := m.ask(ctx, p, c, c.Members)
	if err == nil && len(c.Next) > 0 {
		// The old members hold every write of this epoch. The new ones confirm that no later epoch has taken any.
		_, err = m.ask(ctx, p, c, c.Next)
	}
	if err != nil {
		return nil, err
	}
	if len(found) > replicas.Cover.Size(m.quorum, len(c.Members)) { // one can be spared
		failed, _ := m.r.unreadable.Load(p)
		found = slices.DeleteFunc(found, func(r replicaSums) bool { return r.id == failed })
	}
	m.partition, m.epoch, m.replicas = p, c.Epoch, found
	sums := make([]uint64, message.Leaves)
	for leaf, first := range found[0].sums {
		sums[leaf] = first
		for _, other := range found[1:] {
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
) (found []replicaSums, failed error) {
	for _, id := range ids {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if !m.r.o.Peer(id).Healthy() {
			failed = errors.Join(failed, fmt.Errorf("node %s is unavailable", id))
			continue
		}
		sums, err := m.r.sums(ctx, p, c, id, nil)
		if err != nil {
			failed = errors.Join(failed, err)
			continue
		}
		found = append(found, replicaSums{id, sums})
		if last := len(found) - 1; id == m.r.o.Self {
			found[0], found[last] = found[last], found[0]
		}
	}
	if need := replicas.Cover.Size(m.quorum, len(ids)); len(found) < need {
		return nil, fmt.Errorf("%d of %d replicas answer, but %d are needed: %w", len(found), len(ids), need, failed)
	}
	return found, nil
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
		wanted := slices.DeleteFunc(slices.Clone(leaves), func(leaf int) bool {
			return i > 0 && replica.sums[leaf] == m.replicas[0].sums[leaf]
		})
		if cursors[i].id = replica.id; len(wanted) > 0 {
			cursors[i].pages = m.r.source(replica.id, p, m.epoch).Pages(replicas.Leaves(wanted))
		}
	}
	size := 0
	failed, err := mergeCursors(ctx, cursors, func(newest *cursor) error {
		if err := yield(ring.Hash(newest.key), newest.key, newest.enc); err != nil {
			return err
		}
		if size += len(newest.key) + len(newest.enc); size < ownPage {
			return nil
		}
		size = 0
		return pause()
	})
	if failed != "" {
		m.r.unreadable.Store(p, failed)
	}
	return err
}

// mergeCursors calls yield once for each key, with the first of the cursors that have its newest state. If a replica
// cannot be read, it is returned with the error.
func mergeCursors(ctx context.Context, cursors []cursor, yield func(newest *cursor) error) (ring.NodeID, error) {
	var key []byte // the last one yielded
	for {
		var next *cursor
		for i := range cursors {
			c := &cursors[i]
			if bytes.Equal(c.key, key) {
				if err := c.advance(ctx); err != nil {
					return c.id, err
				}
			}
			if c.key != nil && (next == nil || c.before(next)) {
				next = c
			}
		}
		if next == nil {
			return "", nil
		}
		key = next.key
		if err := yield(next); err != nil {
			return "", err
		}
	}
}

// cursor iterates over one replica's records in key order.
type cursor struct {
	id       ring.NodeID
	pages    *replicas.Pager // nil if no leaf is read from this replica
	key, enc []byte          // nil before the first record and after the last
	rows     []replicas.Row  // the rest of the page
}

// before orders by key, and the states of one key from newest to oldest.
func (c *cursor) before(o *cursor) bool {
	order := bytes.Compare(c.key, o.key)
	return order < 0 || order == 0 && record.PeekBallot(o.enc).Less(record.PeekBallot(c.enc))
}

func (c *cursor) advance(ctx context.Context) error {
	if len(c.rows) == 0 && c.pages != nil && c.pages.More() {
		page, err := c.pages.Next(ctx)
		if err != nil {
			return err
		}
		c.rows = page.Rows
	}
	if c.key, c.enc = nil, nil; len(c.rows) > 0 {
		c.key, c.enc, c.rows = c.rows[0].Key, c.rows[0].Record, c.rows[1:]
	}
	return nil
}
