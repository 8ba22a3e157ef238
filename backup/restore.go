package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
)

// Sink takes records in. The record's slices are its own. ctx ends with the restore.
type Sink func(ctx context.Context, partition int, records []Item) error

// Item is a record of a snapshot.
type Item struct{ Key, Value []byte }

// Restored is what Restore did.
type Restored struct {
	Partitions int
	Records    int64
	Bytes      int64   // of keys and values
	Fetched    int64   // bytes read from the bucket
	Faults     []Fault // partitions that were left out, or not brought back as a whole
}

// Restore hands the newest state of each key of a snapshot's partitions to sink, for which want says so; each
// partition is one call or more, those of several partitions in any order, but one at a time. A partition that is damaged ends it with an error that names it; with partial, it is left
// out, and told in Faults: nothing of a damaged frame comes to sink. Bringing records back twice must do no harm in sink: what fails is
// begun again, partition by partition.
func Restore(ctx context.Context, b *Bucket, m *Manifest, want func(partition int) bool, partial bool, sink Sink) (done Restored, err error) {
	return restoreEach(ctx, b, m, want, partial, false, sink)
}

// RestoreLayers is Restore for a sink that resolves layers itself. It passes on every stored state of a key, the newest
// first, with a nil Value for a removal. Unlike Restore, it never reads a frame twice.
func RestoreLayers(ctx context.Context, b *Bucket, m *Manifest, want func(partition int) bool, sink Sink) error {
	_, err := restoreEach(ctx, b, m, want, false, true, sink)
	return err
}

func restoreEach(
	ctx context.Context, b *Bucket, m *Manifest, want func(int) bool, partial, allLayers bool, sink Sink,
) (done Restored, err error) {
	if b, err = b.reader(m); err != nil {
		return done, err
	}
	var wanted []Entry
	for p, e := range m.Entries {
		if want(p) {
			wanted = append(wanted, e)
		}
	}
	var counting, sinking sync.Mutex
	inTurn := func(ctx context.Context, p int, items []Item) error {
		sinking.Lock()
		defer sinking.Unlock()
		if err := ctx.Err(); err != nil { // another partition has failed meanwhile
			return err
		}
		return sink(ctx, p, items)
	}
	err = sideBySide(ctx, len(wanted), func(ctx context.Context, i int) error {
		e := wanted[i]
		n, fetched, err := e.restore(ctx, b, m.Leaves, allLayers, inTurn)
		counting.Lock()
		defer counting.Unlock()
		done.Records, done.Fetched = done.Records+n.records, done.Fetched+fetched
		done.Bytes += n.bytes
		switch {
		case err == nil:
			done.Partitions++
		case ctx.Err() != nil || !partial || n.refused || errors.Is(err, ErrUnauthenticated):
			return fmt.Errorf("backup: restore partition %d of snapshot %s: %w", e.Partition, m.Snapshot, err)
		default:
			done.Faults = append(done.Faults, Fault{"", e.Partition, err})
		}
		return nil
	})
	slices.SortFunc(done.Faults, func(a, b Fault) int { return cmp.Compare(a.Partition, b.Partition) })
	return done, err
}

// readers is how many partitions are read side by side: most of the time is the bucket's latency.
const readers = 8

// sideBySide calls f with each number below n, some at a time, until one fails; it returns that error, once none is under way any more.
func sideBySide(ctx context.Context, n int, f func(ctx context.Context, i int) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var next atomic.Int64
	var wait sync.WaitGroup
	for range min(readers, n) {
		wait.Go(func() {
			for ctx.Err() == nil {
				i := int(next.Add(1)) - 1
				if i >= n {
					return
				}
				if err := f(ctx, i); err != nil {
					cancel(err) // the first counts
				}
			}
		})
	}
	wait.Wait()
	return context.Cause(ctx)
}

// maxUpperKeys bounds the keys that a reader remembers to resolve layers, and with that its memory (about 5 MiB).
// Tests lower it.
var maxUpperKeys int64 = 1 << 17

type counted struct {
	records, bytes int64
	refused        bool // by sink
}

func (e Entry) restore(
	ctx context.Context, b *Bucket, leaves int, allLayers bool, sink Sink,
) (n counted, fetched int64, err error) {
	if e.Unavailable != "" {
		return n, 0, e.errUnavailable()
	}
	t, err := e.open(ctx, b, leaves)
	if err != nil {
		return n, e.tableBytes(), err
	}
	parts, expected := t.split(maxUpperKeys), e.Records
	if allLayers {
		records, stored := t.rows()
		parts, expected = []*table{t}, e.Records+stored-records
	}
	var items []Item
	visit := func(r row) {
		if allLayers || !r.removed && !r.superseded {
			items = append(items, r.Item)
			n.records++
			n.bytes += int64(len(r.Key) + len(r.Value))
		}
	}
	endFrame := func() (err error) {
		if len(items) > 0 {
			err = sink(ctx, e.Partition, items)
		}
		items, n.refused = nil, err != nil
		return err
	}
	fetched = e.tableBytes()
	for _, part := range parts {
		var newer keySet
		if !allLayers {
			newer = keySet{}
		}
		size, err := part.read(ctx, b, newer, visit, endFrame, nil)
		if fetched += size; err != nil {
			return n, fetched, err
		}
	}
	if n.records != expected {
		return n, fetched, fmt.Errorf("%w: %d records instead of %d", ErrDamaged, n.records, expected)
	}
	return n, fetched, nil
}
