package bootstrap

import (
	"bytes"
	"cmp"
	"context"
	"errors"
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
	readAhead  = 4
	maxStreams = 4
)

// unit is a group of snapshot partitions that must be sorted together, because they map to the same new partitions.
type unit struct {
	partitions []int
	bytes      int64
}

type row struct {
	p        ring.Partition
	key, enc []byte
}

// sortBudget bounds the memory for sorting. It stands in for the record cache, which is empty during the load.
func sortBudget(cacheBytes int64) int64 { return min(max(cacheBytes, 64<<20), 256<<20) }

// unitsOf groups the wanted partitions of m. It marks as remaining those whose unit exceeds budget.
func unitsOf(m *backup.Manifest, wanted []bool, partitions int, budget int64) (units []unit, remaining []bool) {
	remaining = make([]bool, m.Partitions)
	count := min(m.Partitions, partitions)
	for u := range count {
		from, end := overlap(u, count, m.Partitions)
		var x unit
		for p := from; p < end; p++ {
			if wanted[p] {
				x.partitions, x.bytes = append(x.partitions, p), x.bytes+m.Entries[p].Bytes
			}
		}
		switch {
		case len(x.partitions) == 0:
		case x.bytes > budget:
			for _, p := range x.partitions {
				remaining[p] = true
			}
		default:
			units = append(units, x)
		}
	}
	return units, remaining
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
	budget := sortBudget(a.CacheBytes)
	units, remaining := unitsOf(m, wanted, len(a.Initial), budget)
	b := &bulk{attempt: a, manifest: m, build: build, memory: semaphore.NewWeighted(budget), remaining: remaining}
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
	}
	return remaining, err
}

// bulk is the shared state of one bulk load.
type bulk struct {
	*attempt
	manifest  *backup.Manifest
	build     *store.Build
	memory    *semaphore.Weighted
	remaining []bool // each element is written only by the reader of its unit
}

// download is a unit that is being read. A failed read delivers no rows.
type download struct {
	rows     chan []row
	reserved int64
}

func (b *bulk) startDownloads(ctx context.Context, group *errgroup.Group, units []unit, queue chan<- download) error {
	defer close(queue)
	for _, u := range units {
		if err := b.memory.Acquire(ctx, u.bytes); err != nil {
			return err
		}
		d := download{rows: make(chan []row, 1), reserved: u.bytes}
		group.Go(func() error {
			rows, err := b.readSorted(ctx, u)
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
	for d := range queue {
		for _, r := range <-d.rows {
			if err := stream.Put(r.p, r.key, r.enc); err != nil {
				return err
			}
			b.records.Add(1)
			b.bytes.Add(int64(len(r.key) + len(r.enc)))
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

// readSorted returns the eligible records of u in table order, and marks partitions with others as remaining.
func (b *bulk) readSorted(ctx context.Context, u unit) (rows []row, err error) {
	want := func(p int) bool { return slices.Contains(u.partitions, p) }
	err = b.plain.Read(ctx, b.manifest, want, func(_ context.Context, source int, items []backup.Item) error {
		for _, item := range items {
			switch p, _, enc, err := b.admit(item.Key, item.Value); {
			case err != nil:
				return err
			case enc == nil:
			case b.eligible(enc):
				rows = append(rows, row{p, item.Key, enc})
			default:
				b.remaining[source] = true
			}
		}
		return nil
	})
	if b.damage != nil && backup.IsDamage(err) { // one pass over the log then rebuilds all damaged partitions
		for _, p := range u.partitions {
			b.remaining[p] = true
		}
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	slices.SortFunc(rows, func(x, y row) int { return cmp.Or(cmp.Compare(x.p, y.p), bytes.Compare(x.key, y.key)) })
	for i := 1; i < len(rows); i++ {
		if bytes.Equal(rows[i].key, rows[i-1].key) {
			return nil, errors.New("the snapshot contains a duplicate key")
		}
	}
	return rows, nil
}
