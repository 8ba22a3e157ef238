package bootstrap

import (
	"bytes"
	"context"

	"kai/backup"
	"kai/node/internal/data/cluster"
	"kai/node/record"
	"kai/node/replica"
	"kai/node/ring"
)

// inheritance is what a new cluster derives from its snapshot besides the records. All initial members derive the same.
type inheritance struct {
	// expired is the time, in Unix seconds, up to which expired values are dropped.
	expired uint32
	// flush is the pending delayed flush, or zero.
	flush record.Cutoff
}

// inherit precedes any load of m. A cluster that resumes a hibernation inherits a pending flush. A snapshot that an
// operator chose passes none on: it may have been chosen to undo that very flush.
func (a *attempt) inherit(ctx context.Context, m *backup.Manifest) error {
	a.inherited = inheritance{expired: uint32(max(0, m.Cut.Add(-replica.MaxLead).Unix()))}
	if !a.resumed {
		return nil
	}
	key := record.CutoffKey()
	home := func(p int) bool { return p == int(ring.PartitionOf(ring.Hash(key), m.Partitions)) }
	return a.Snapshots.Read(ctx, m, home, func(_ context.Context, _ int, items []backup.Item) error {
		for _, item := range items {
			var r record.Record
			if bytes.Equal(item.Key, key) && record.Decode(key, item.Value, &r) == nil {
				a.inherited.flush = pendingFlush(record.ParseCutoff(r.Value))
			}
		}
		return nil
	})
}

// storeFlush gives this node the pending flush even if it does not hold the register, so that it does not serve before
// running one that is due.
func (a *attempt) storeFlush(ctx context.Context) error {
	if a.inherited.flush.Delay == 0 {
		return nil
	}
	return cluster.PutMeta(ctx, a.Meta, cluster.FlushMeta, a.inherited.flush.Encode())
}

// pendingFlush returns the delayed flush of a register, for a cluster that has had no flush and no recovery.
func pendingFlush(old record.Cutoff) record.Cutoff {
	if old.Delay == 0 {
		return record.Cutoff{}
	}
	return record.Cutoff{Delay: old.Delay, Due: old.Due, Next: old.Next, Sequence: min(old.Sequence, 1)}
}

// register returns what the new cluster stores for an internal record of the previous one: nil, unless it is the flush
// register and holds a pending flush.
func (i inheritance) register(key, enc []byte) []byte {
	var r record.Record
	if i.flush.Delay == 0 || !bytes.Equal(key, record.CutoffKey()) || record.Decode(key, enc, &r) != nil {
		return nil
	}
	r.Value = i.flush.Encode()
	return record.Append(nil, key, &r)
}

// resetEra moves a record to era 0, because a snapshot holds no flushed values. The pending flush may have run just
// before the hibernation without reaching the register. What was written after it keeps its era, and so outlasts it.
func (i inheritance) resetEra(key, enc []byte) {
	if record.PeekEra(enc) != i.flush.Next {
		record.ResetEra(key, enc)
	}
}
