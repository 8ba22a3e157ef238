package placement

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"go.opentelemetry.io/otel/attribute"

	"kai/node/internal/base/invariant"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/flight"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// SnapshotReader calls take with at most one state of each key in a snapshot of p, and with the snapshot's cut. It
// stops at take's first error, and may reuse the slices once take returns.
//
// The snapshot must be the newest that is complete at the time of the call, and dead records must be purged only once a
// complete snapshot holds them as dead. If that snapshot is lost, an earlier one will do only if its cut is later than
// purged, which is p's purge fence at an old member.
type SnapshotReader func(
	ctx context.Context, p ring.Partition, purged record.Ballot, take func(cut time.Time, key, enc []byte) error,
) error

// preloaded is how far a pull has come. A preload is tried once for each epoch.
type preloaded struct {
	epoch uint32
	whole bool // the node holds all of a snapshot or of an old member
	delta message.Delta
}

func (m *Mover) noteLoaded(p ring.Partition, loaded preloaded) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.loaded[p] = loaded
}

// preload loads p from a snapshot into this node, which is new in the joint configuration c, so that the old members
// need to send only what has changed since. It reports whether the node now holds records that a pull can start from,
// and which records it probably lacks. Whatever cannot be loaded is pulled.
//
// Dead records that the members may have purged are skipped. Their leaves would differ whatever the members sent.
//
// A snapshot's records, like those of a transfer, are states that a member has accepted, so they are safe to store for
// the same reason. Two rules cover the cases in which the snapshot's age matters.
//
// First, the snapshot is chosen only after an old member has adopted c. An earlier snapshot could hold a value that has
// since been deleted and whose tombstone has been purged, and loading it would resurrect the value. Members purge a
// record only if it is dead in a complete snapshot, and only if all of them confirm it in a stable configuration. So
// once one member has adopted c, every record that they have purged, or will purge before c ends, is dead or absent in
// the newest complete snapshot.
//
// Second, records from before a recovery are skipped. It may have lost them, and reads after it
// may already have reported them as missing.
func (m *Mover) preload(ctx context.Context, p ring.Partition, c ring.Configuration) (delta message.Delta, whole bool) {
	if slices.Contains(c.Members, m.o.Self) {
		return delta, false
	}
	m.mu.Lock()
	last := m.loaded[p]
	m.mu.Unlock()
	if last.epoch == c.Epoch {
		return last.delta, last.whole
	}
	if m.o.ReadSnapshot == nil {
		return delta, false
	}
	defer func() { m.noteLoaded(p, preloaded{c.Epoch, whole, delta}) }()
	purged, followed := m.followed(ctx, p, c)
	if !followed {
		return delta, false
	}
	page := message.BeginPage(nil)
	if invariant.Enabled {
		m.checkLearner(p, c)
	}
	w := m.newWriter(message.Accept, p, c.Epoch)
	defer w.close()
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
		m.counters.LoadedRecords.Add(uint64(len(loaded.Rows)))
		m.counters.LoadedBytes.Add(uint64(loaded.Bytes))
		page = message.BeginPage(nil) // the writer keeps the last one
		return err
	}
	inner, end := flight.Work(ctx, "pull.snapshot", "", nil, attribute.Int("kai.partition", int(p)))
	err := m.o.ReadSnapshot(inner, p, purged, func(cut time.Time, key, enc []byte) error {
		if !whole {
			if invariant.Enabled {
				checkCut(p, cut, purged)
			}
			whole, delta = true, message.Delta{Since: record.NewStamp(record.Ticks(cut), 0), Fence: purged}
			w.useFiles(ctx, math.MaxInt)
			if err := m.copyDelta(ctx, w, c, delta); err != nil {
				return err
			}
		}
		if delta.Purgeable(enc) {
			return nil
		}
		epoch := record.PeekBallot(enc).Epoch
		if epoch > c.Epoch || ring.Recoveries(epoch) != ring.Recoveries(c.Epoch) {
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
	if err == nil {
		err = w.finish()
	}
	if end(err); err == nil {
		return delta, whole
	}
	if ctx.Err() == nil {
		m.o.Logger.DebugContext(ctx, "snapshot preload failed; pulling from peers", "partition", p, "error", err)
	}
	return message.Delta{}, whole && w.files == nil // records that were learned one by one stay
}

// copyDelta copies the records that an old member has stamped since the snapshot's cut. They precede the snapshot's,
// because base files keep the first record of a key.
//
// Like pullMargin it only saves traffic: the pull then copies every leaf that still differs, so neither clocks nor a
// source that fails, for example because its build is too old, affect the result.
func (m *Mover) copyDelta(ctx context.Context, w *writer, c ring.Configuration, delta message.Delta) error {
	if delta.Since == 0 {
		return nil
	}
	id := m.sources(c.Members)[0]
	pages := m.source(ctx, w.request.Partition, c, id).Delta(replicas.AllLeaves(), delta)
	_, _ = m.copyPages(ctx, w, id, pages, false)
	return w.flush()
}

// cutMargin is how far before the cut a record that the snapshot lacks may be stamped, unless it reached the snapshot's
// writer late: clocks differ by up to ten seconds, and a write takes up to five.
const cutMargin = 15 * time.Second

// pullMargin copies the records that node id has stamped since shortly before the snapshot's cut. It asks only for the
// leaves that still differ, since the margin may hold many records that were loaded.
func (m *Mover) pullMargin(
	ctx context.Context, p ring.Partition, c ring.Configuration, id ring.NodeID, delta message.Delta,
) {
	if delta.Since = record.NewStamp(record.Ticks(delta.Since.Time().Add(-cutMargin)), 0); delta.Since == 0 {
		return
	}
	if leaves, _, err := m.differing(ctx, p, c, []ring.NodeID{id}, message.Leaves); err == nil && len(leaves) > 0 {
		_, _ = m.pullPages(ctx, p, c, id, m.source(ctx, p, c, id).Delta(replicas.Leaves(leaves), delta), false)
	}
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
