package placement

import (
	"context"
	"errors"
	"slices"

	"go.opentelemetry.io/otel/attribute"

	"kai/node/flight"
	"kai/node/message"
	"kai/node/record"
	"kai/node/ring"
)

// preload has this node, which is new in the joint configuration c, learn what a snapshot holds of p, so that only what has changed since must
// come from the old members. It reports whether something is there now, for pulls to begin from. What cannot be loaded is pulled.
//
// A snapshot's records are states that a member had accepted, as those of a transfer are: what makes it safe to learn those makes it
// safe to learn these. But a snapshot may be of a time before a record died, and the members may have forgotten it since. They do so only once it
// is dead in a complete snapshot, all of them confirm it, and at a stable configuration; so once one of them has followed to c, whatever they have forgotten or
// will forget before c ends is dead, or missing, in the newest complete snapshot. RULE: it is chosen only then.
//
// Nor may it bring back what a recovery gave up: reads of the new generation may have found it missing. RULE: records of an earlier generation are left out.
func (m *Mover) preload(ctx context.Context, p ring.Partition, c ring.Configuration) bool {
	if m.o.Preload == nil || slices.Contains(c.Members, m.o.Self) {
		return false
	}
	m.mu.Lock()
	tried := m.loaded[p] == c.Epoch
	m.loaded[p] = c.Epoch
	m.mu.Unlock()
	if tried {
		return true // pulls compare, whatever came of it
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
		rows, _, _ := message.OpenPage(page)
		if len(rows) == 0 {
			return nil
		}
		if m.o.Configuration(p).Epoch != c.Epoch {
			return errMovedOn
		}
		m.pacer(p).Spend(ctx, len(rows))
		if err := w.reserve(ctx); err != nil {
			return err
		}
		_, records, err := w.write(rows)
		some = some || records > 0
		m.counters.LoadedRecords.Add(uint64(records))
		m.counters.LoadedBytes.Add(uint64(len(rows)))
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

// followed reports whether an old member of c follows it, after telling it, and its purge fence: all have confirmed whatever any of them has forgotten.
func (m *Mover) followed(ctx context.Context, p ring.Partition, c ring.Configuration) (purged record.Ballot, ok bool) {
	for _, id := range m.sources(c.Members) {
		if _, purged, err := m.sums(ctx, p, c, id); err == nil {
			return purged, true
		}
	}
	return purged, false
}
