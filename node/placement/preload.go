package placement

import (
	"context"
	"errors"
	"slices"

	"go.opentelemetry.io/otel/attribute"

	"kai/node/flight"
	"kai/node/internal/replicas"
	"kai/node/message"
	"kai/node/record"
	"kai/node/ring"
)

// preload loads p from a snapshot into this node, which is new in the joint configuration c, so that the old members
// need to send only what has changed since. It reports whether the node now holds records that a pull can start from.
// Whatever cannot be loaded is pulled.
//
// A snapshot's records, like those of a transfer, are states that a member has accepted, so they are safe to store for
// the same reason. Two rules cover the cases in which the snapshot's age matters.
//
// RuleLookLate: the snapshot is chosen only after an old member has adopted c. An earlier snapshot could hold a value
// that has since been deleted and whose tombstone has been purged, and loading it would resurrect the value. Members
// purge a record only if it is dead in a complete snapshot, and only if all of them confirm it in a stable
// configuration. So once one member has adopted c, every record that they have purged, or will purge before c ends, is
// dead or absent in the newest complete snapshot.
//
// RuleGeneration: records of an earlier generation are skipped. A recovery may have lost them, and reads in the new
// generation may already have reported them as missing.
func (m *Mover) preload(ctx context.Context, p ring.Partition, c ring.Configuration) bool {
	if m.o.Preload == nil || slices.Contains(c.Members, m.o.Self) {
		return false
	}
	m.mu.Lock()
	tried := m.loaded[p] == c.Epoch
	m.loaded[p] = c.Epoch
	m.mu.Unlock()
	if tried {
		return true // the pull compares leaves, whatever was loaded
	}
	var purged record.Ballot
	if m.has(RuleLookLate) {
		var followed bool
		if purged, followed = m.followed(ctx, p, c); !followed {
			return false
		}
	}
	page := message.BeginPage(nil)
	some := false
	w := m.newWriter(message.Accept, p, c.Epoch)
	write := func() error {
		loaded, _, err := replicas.ParsePage(page)
		if len(loaded.Rows) == 0 {
			return err
		}
		if m.o.Configuration(p).Epoch != c.Epoch {
			return errMovedOn
		}
		m.pacer(p).Spend(ctx, loaded.Bytes)
		if err := w.reserve(ctx); err != nil {
			return err
		}
		err = w.write(loaded)
		some = true
		m.counters.LoadedRecords.Add(uint64(len(loaded.Rows)))
		m.counters.LoadedBytes.Add(uint64(loaded.Bytes))
		page = message.BeginPage(nil) // the writer keeps the last one
		return err
	}
	inner, end := flight.Work(ctx, "pull.snapshot", "", nil, attribute.Int("kai.partition", int(p)))
	err := m.o.Preload(inner, p, purged, func(key, enc []byte) error {
		epoch := record.PeekBallot(enc).Epoch
		if epoch > c.Epoch || Generation(epoch) != Generation(c.Epoch) && m.has(RuleGeneration) {
			return nil
		}
		var ok bool
		if page, ok = message.AppendBulkRow(page, key, enc); ok {
			return nil
		}
		if err := write(); err != nil {
			return err
		}
		page, _ = message.AppendBulkRow(page, key, enc)
		return nil
	})
	if err == nil {
		err = write()
	}
	err = errors.Join(err, w.flush())
	end(err)
	if err != nil && ctx.Err() == nil {
		m.o.Logger.DebugContext(ctx, "snapshot preload is incomplete; pulling the rest from peers", "partition", p, "error", err)
	}
	return some
}

var errMovedOn = errors.New("the partition's configuration has changed")

// followed sends c to the old members until one has adopted it, and returns that member's purge fence. One fence is
// enough, because every member has confirmed whatever any of them has purged.
func (m *Mover) followed(ctx context.Context, p ring.Partition, c ring.Configuration) (purged record.Ballot, ok bool) {
	for _, id := range m.sources(c.Members) {
		if _, purged, err := m.source(ctx, p, c, id).Sums(ctx, nil); err == nil {
			return purged, true
		}
	}
	return purged, false
}
