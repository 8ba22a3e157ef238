package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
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
	r := &restoring{bucket: b, manifest: m, partial: partial, allLayers: allLayers, sink: sink}
	r.sinking = make(chan struct{}, 1)
	for _, batch := range batches(wanted, len(wanted), fetchWindow, Entry.tableBytes) {
		entries := wanted[batch[0]:batch[1]]
		tables := fetchTables(ctx, b, entries)
		groups := batches(entries, groupPartitions, fetchSize, func(e Entry) int64 { return e.Bytes })
		err = sideBySide(ctx, len(groups), func(ctx context.Context, i int) error {
			from, end := groups[i][0], groups[i][1]
			return r.group(ctx, entries[from:end], tables[from:end])
		})
		if err != nil {
			break
		}
	}
	slices.SortFunc(r.done.Faults, func(a, b Fault) int { return cmp.Compare(a.Partition, b.Partition) })
	return r.done, err
}

const (
	// groupPartitions bounds the small partitions that are read together, and with that their decoded tables.
	groupPartitions = 128
	// sinkBytes is how many bytes of records are gathered for one call of a Sink.
	sinkBytes = 1 << 20
)

// maxUpperKeys bounds the keys that a reader remembers to resolve layers, and with that its memory (about 5 MiB).
// Tests lower it.
var maxUpperKeys int64 = 1 << 17

// restoring is one Restore.
type restoring struct {
	bucket             *Bucket
	manifest           *Manifest
	partial, allLayers bool
	sink               Sink
	sinking            chan struct{} // full during a call of sink

	mu   sync.Mutex
	done Restored
}

// group restores neighboring partitions. It reads their frames together.
func (r *restoring) group(ctx context.Context, entries []Entry, fetched []stored) error {
	tables, faults := make([]*table, len(entries)), make([]error, len(entries))
	for i, e := range entries {
		switch o, _, err := e.decode(r.bucket, fetched[i], r.manifest.Leaves); {
		case e.Unavailable != "":
			tables[i], faults[i] = &table{}, e.errUnavailable()
		case err != nil:
			tables[i], faults[i] = &table{}, err
		default:
			tables[i] = o.last()
		}
	}
	var have prefetched
	var shared int64
	if len(entries) > 1 {
		have, shared = prefetch(ctx, r.bucket, tables)
	}
	for i, e := range entries {
		var n counted
		err := cmp.Or(ctx.Err(), faults[i])
		if err == nil {
			n, err = r.partition(ctx, e, tables[i], have)
		}
		n.fetched, shared = n.fetched+e.tableBytes()+shared, 0
		if err := r.count(ctx, e, n, err); err != nil {
			return err
		}
	}
	return nil
}

type counted struct {
	records, bytes, fetched int64
	refused                 bool // by sink
}

// count adds the outcome of a partition to the result. It returns an error if that ends the restore.
func (r *restoring) count(ctx context.Context, e Entry, n counted, err error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	done := &r.done
	done.Records, done.Bytes, done.Fetched = done.Records+n.records, done.Bytes+n.bytes, done.Fetched+n.fetched
	switch {
	case err == nil:
		done.Partitions++
	case ctx.Err() != nil || !r.partial || n.refused || errors.Is(err, ErrUnauthenticated):
		return fmt.Errorf("backup: restore partition %d of snapshot %s: %w", e.Partition, r.manifest.Snapshot, err)
	default:
		done.Faults = append(done.Faults, Fault{"", e.Partition, err})
	}
	return nil
}

func (r *restoring) partition(ctx context.Context, e Entry, t *table, have prefetched) (n counted, err error) {
	parts, expected := t.split(maxUpperKeys), e.Records
	if r.allLayers {
		records, stored := t.rows()
		parts, expected = []*table{t}, e.Records+stored-records
	}
	var items []Item
	whole, held := 0, 0 // the items of frames that were read to their end, and the bytes that items keep in memory
	deliver := func() error {
		err := r.deliver(ctx, e.Partition, items[:whole], &n)
		items, whole, held = nil, 0, 0
		return err
	}
	visit := func(row row) {
		if held += row.size; r.allLayers || !row.removed && !row.superseded {
			items = append(items, row.Item)
		}
	}
	endFrame := func() error {
		if whole = len(items); held < sinkBytes {
			return nil
		}
		return deliver()
	}
	for _, part := range parts {
		var newer keySet
		if !r.allLayers {
			newer = keySet{}
		}
		var fetched int64
		part.prefetched = have
		fetched, err = part.read(ctx, r.bucket, newer, visit, endFrame, nil)
		if n.fetched += fetched; err != nil {
			break
		}
	}
	if err = cmp.Or(deliver(), err); err == nil && n.records != expected {
		err = fmt.Errorf("%w: %d records instead of %d", ErrDamaged, n.records, expected)
	}
	return n, err
}

func (r *restoring) deliver(ctx context.Context, partition int, items []Item, n *counted) error {
	if len(items) == 0 {
		return nil
	}
	for _, it := range items {
		n.records, n.bytes = n.records+1, n.bytes+int64(len(it.Key)+len(it.Value))
	}
	r.sinking <- struct{}{}
	defer func() { <-r.sinking }()
	err := ctx.Err() // another partition may have failed meanwhile
	if err == nil {
		err = r.sink(ctx, partition, items)
	}
	n.refused = err != nil
	return err
}
