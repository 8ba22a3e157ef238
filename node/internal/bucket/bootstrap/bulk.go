package bootstrap

import (
	"context"
	"math"
	"runtime"
	"runtime/debug"
	"slices"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"kai/backup"
	"kai/node/record"
	"kai/node/replica"
	"kai/node/ring"
	"kai/node/store"
)

const (
	// readAhead is how many units each stream downloads in advance, to hide the bucket's latency.
	readAhead  = 16
	maxStreams = 4
	// maxGrouped bounds the small partitions that share a unit, and so a few requests to the bucket.
	maxGrouped = 64
)

// unit is a group of snapshot partitions that are sorted together, because they map to the same new partitions or are
// small.
type unit struct {
	partitions []int
	memory     int64 // for sorting
	large      bool  // it is not expected to fit into memory
}

// sortBudget bounds the memory for sorting. It stands in for the record cache, which is empty during the load.
func sortBudget(cacheBytes int64) int64 { return min(max(cacheBytes, 64<<20), 256<<20) }

// sortBytesOf estimates the memory in which a partition is sorted without a scratch file.
func sortBytesOf(e backup.Entry) int64 { return e.Bytes + e.Bytes/8 + e.Records*rowBytes }

// unitsOf groups the wanted partitions of m, and assigns each unit its part of budget.
func unitsOf(m *backup.Manifest, wanted []bool, partitions int, budget int64) (units []unit) {
	count := min(m.Partitions, partitions)
	for u := range count {
		from, end := overlap(u, count, m.Partitions)
		var x unit
		for p := from; p < end; p++ {
			if wanted[p] {
				x.partitions, x.memory = append(x.partitions, p), x.memory+sortBytesOf(m.Entries[p])
			}
		}
		if x.large = x.memory > budget; x.large {
			x.memory = budget / maxStreams
		}
		switch last := len(units) - 1; {
		case len(x.partitions) == 0:
		case last >= 0 && units[last].fits(x, budget/maxStreams/readAhead):
			units[last].partitions = append(units[last].partitions, x.partitions...)
			units[last].memory += x.memory
		default:
			units = append(units, x)
		}
	}
	return units
}

// fits reports whether u can take in next and stay within memory. A large unit exceeds it by itself.
func (u unit) fits(next unit, memory int64) bool {
	return u.memory+next.memory <= memory && len(u.partitions)+len(next.partitions) <= maxGrouped
}

// bulkLoad writes records straight into sorted tables, bypassing the commit log. It returns the snapshot partitions
// that have records which must still be written through the replica.
func (a *attempt) bulkLoad(ctx context.Context, m *backup.Manifest, wanted []bool) (remaining []bool, err error) {
	if a.Build == nil {
		return wanted, nil
	}
	build, err := a.Build()
	if err != nil || build == nil {
		return wanted, err
	}
	// The heap is nearly all buffers and no client is served, so frequent collection cheaply lowers the peak.
	defer debug.SetGCPercent(debug.SetGCPercent(25))
	units, remaining := unitsOf(m, wanted, len(a.Initial), a.sortBytes), make([]bool, m.Partitions)
	b := &bulk{attempt: a, manifest: m, build: build, memory: semaphore.NewWeighted(a.sortBytes), remaining: remaining}
	b.builtBefore = make([]uint64, m.Partitions)
	group, ctx := errgroup.WithContext(ctx)
	streams := max(1, min(runtime.GOMAXPROCS(0), maxStreams, len(units)))
	for s := range streams {
		share := units[s*len(units)/streams : (s+1)*len(units)/streams]
		queue := make(chan download, readAhead)
		group.Go(func() error { return b.startDownloads(ctx, group, share, queue) })
		group.Go(func() error { return b.writeStream(ctx, build.Stream(s), queue) })
	}
	if err = group.Wait(); err == nil {
		err = build.Finish()
	}
	if err != nil {
		build.Discard()
		return nil, err
	}
	a.built = b
	return remaining, nil
}

// bulk is the shared state of one bulk load.
type bulk struct {
	*attempt
	manifest  *backup.Manifest
	build     *store.Build
	memory    *semaphore.Weighted
	remaining []bool // each element is written only by the reader of its unit
	// builtBefore has, for each snapshot partition, the ticks below which all records that fit were built.
	builtBefore []uint64
}

// has reports whether an admitted record of a snapshot partition has certainly been built.
func (b *bulk) has(source int, enc []byte) bool {
	return b.build.Fits(len(enc)) && record.PeekBallot(enc).Stamp.Ticks() < b.builtBefore[source]
}

// download is a unit that is being read. A failed read delivers nil.
type download struct {
	rows     chan *sorter
	reserved int64
}

func (b *bulk) startDownloads(ctx context.Context, group *errgroup.Group, units []unit, queue chan<- download) error {
	defer close(queue)
	for _, u := range units {
		if err := b.memory.Acquire(ctx, u.memory); err != nil {
			return err
		}
		d := download{rows: make(chan *sorter, 1), reserved: u.memory}
		group.Go(func() error {
			rows, err := b.read(ctx, u)
			d.rows <- rows
			return err
		})
		select {
		case queue <- d:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func (b *bulk) writeStream(ctx context.Context, stream *store.Stream, queue <-chan download) error {
	put := func(r row) error {
		b.records.Add(1)
		b.bytes.Add(int64(len(r.key) + len(r.enc)))
		return stream.Put(r.p, r.key, r.enc)
	}
	for d := range queue {
		if rows := <-d.rows; rows != nil {
			err := rows.drain(ctx, put)
			b.spilled.Add(rows.size)
			if rows.close(); err != nil {
				return err
			}
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		b.memory.Release(d.reserved)
	}
	return stream.Close()
}

// eligible reports whether a record may bypass the replica. A timestamp beyond the clock fence must wait for the
// fence. One far in the future must be seen by the replica, which otherwise rejects the ballots that follow it.
func (b *bulk) eligible(enc []byte) bool {
	stamp := record.PeekBallot(enc).Stamp
	return b.build.Fits(len(enc)) && b.Staged(stamp.Ticks()) && stamp.Time().Sub(b.Wall()) <= replica.MaxLead
}

// read returns the eligible records of u, and marks partitions with others as remaining.
func (b *bulk) read(ctx context.Context, u unit) (*sorter, error) {
	read, rows := b.plain.Read, &sorter{limit: u.memory, create: b.newScratch}
	layered := func(p int) bool { return b.manifest.Entries[p].Layers > 1 }
	// Read would download some frames several times to resolve the layers.
	if r, ok := b.plain.(layerReader); ok && u.large && slices.ContainsFunc(u.partitions, layered) {
		read, rows.layered = r.ReadLayers, true
	}
	sink := func(_ context.Context, source int, items []backup.Item) error {
		for _, item := range items {
			if err := b.add(rows, source, item); err != nil {
				return err
			}
		}
		return nil
	}
	for _, p := range u.partitions {
		b.builtBefore[p] = math.MaxUint64
	}
	var err error
	for todo := u.partitions; len(todo) > 0 && err == nil; {
		batch := b.batch(todo, u.memory)
		err = read(ctx, b.manifest, func(p int) bool { return slices.Contains(batch, p) }, sink)
		todo = todo[len(batch):]
	}
	if err == nil {
		rows.sort()
		return rows, nil
	}
	rows.close()
	if b.damage != nil && backup.IsDamage(err) { // one pass over the log then rebuilds all damaged partitions
		for _, p := range u.partitions {
			b.remaining[p], b.builtBefore[p] = true, 0
		}
		return nil, nil
	}
	return nil, err
}

// batch returns the first partitions, at least one, whose concurrent downloads cannot take more than memory.
func (b *bulk) batch(partitions []int, memory int64) []int {
	for i, p := range partitions {
		if memory -= b.manifest.Entries[p].Bytes; memory < 0 {
			return partitions[:max(i, 1)]
		}
	}
	return partitions
}

// add passes what this node stores for item to rows.
func (b *bulk) add(rows *sorter, source int, item backup.Item) error {
	if removal := rows.layered && item.Value == nil; !removal {
		switch p, _, enc, err := b.admit(item.Key, item.Value); {
		case err != nil:
			return err
		case enc == nil:
		case b.eligible(enc):
			return rows.add(p, item.Key, enc)
		default:
			if b.remaining[source] = true; b.build.Fits(len(enc)) {
				b.builtBefore[source] = min(b.builtBefore[source], record.PeekBallot(enc).Stamp.Ticks())
			}
		}
	}
	if !rows.layered {
		return nil
	}
	// A state that is not stored must still hide the key's older states.
	if p := ring.PartitionOf(ring.Hash(item.Key), len(b.Initial)); b.holds(p) {
		return rows.add(p, item.Key, nil)
	}
	return nil
}

func (b *bulk) newScratch() (scratch, error) { return b.build.Scratch() }
