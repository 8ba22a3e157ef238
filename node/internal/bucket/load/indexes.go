package load

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"kai/backup"
	"kai/node/internal/base/ring"
)

const (
	// Up to indexGroup neighboring partitions share a read of their indexes, as far as indexGroupBytes allows.
	indexGroup, indexGroupBytes = 32, 64 << 10
	// indexPrefetches is how many groups are read at once before anybody needs them, at most.
	indexPrefetches = 16
	// indexSyncBytes bounds the dirty pages of the file, which count against the memory limit.
	indexSyncBytes = 8 << 20
)

// indexes keeps the index of each partition of a snapshot in a temporary file, because those of a large node exceed its
// memory. Without a usable file it keeps the recently used ones in memory.
type indexes struct {
	bucket   opener
	manifest *backup.Manifest
	logger   *slog.Logger
	reserve  func(ctx context.Context, bytes int64) (release func(), err error)

	group  int
	bytes  int64                       // of an average partition's index
	groups cache[int, []*backup.Index] // by their first partition; an index is nil if its table is damaged

	file      Scratch
	end       atomic.Int64 // of the file, including writes under way
	abandoned atomic.Bool  // the file takes no more indexes
	closeOnce sync.Once
}

func newIndexes(
	bucket opener, m *backup.Manifest, o Options, memory int64,
	reserve func(context.Context, int64) (func(), error),
) *indexes {
	x := &indexes{bucket: bucket, manifest: m, logger: o.Logger, reserve: reserve}
	const bytesPerRecord = 3
	for _, e := range m.Entries {
		x.bytes += e.Table.Raw + e.Records*bytesPerRecord
		for _, base := range e.Bases {
			x.bytes += base.Raw
		}
	}
	x.bytes = max(1, x.bytes/int64(len(m.Entries)))
	x.group, x.groups.limit = int(min(max(indexGroupBytes/x.bytes, 1), indexGroup)), memory
	err := errors.ErrUnsupported
	if o.Scratch != nil {
		x.file, err = o.Scratch()
	}
	if err != nil {
		x.file = nil
		x.abandon(err)
	}
	return x
}

// abandon has later indexes stay in memory.
func (x *indexes) abandon(err error) {
	if !x.abandoned.Swap(true) && !errors.Is(err, errors.ErrUnsupported) {
		x.logger.Warn("cannot keep the snapshot's index on the disk; gets may be slower until it is loaded",
			"error", err)
	}
}

// close frees the file.
func (x *indexes) close() {
	x.closeOnce.Do(func() {
		if x.abandoned.Store(true); x.file != nil {
			_ = x.file.Close() // its content no longer matters
		}
	})
}

// plan waits for the index of a lookup until ctx ends. Its read ends with life.
func (x *indexes) plan(ctx, life context.Context, id lookupID) (plan *backup.Lookup, err error) {
	var key []byte
	if id.key != "" {
		key = []byte(id.key)
	}
	p := int(id.p)
	for range 2 { // after a fault of the file, the index comes from the bucket again
		var index *backup.Index
		if index, err = x.of(ctx, life, p); err != nil {
			return nil, err
		}
		if plan, err = index.Lookup(id.leaf, key); err == nil {
			break
		}
		x.abandon(err)
		x.groups.forget(p - p%x.group)
	}
	return plan, err
}

func (x *indexes) of(ctx, life context.Context, p int) (*backup.Index, error) {
	from := p - p%x.group
	group, err := x.groups.get(ctx, from, func() ([]*backup.Index, int64, error) { return x.readGroup(life, from) })
	if err != nil {
		return nil, err
	}
	if index := group[p-from]; index != nil {
		return index, nil
	}
	b, err := x.bucket(ctx)
	if err != nil {
		return nil, err
	}
	return backup.OpenIndex(ctx, b.Unlimited(), x.manifest, p) // it may have been restored since
}

func (x *indexes) readGroup(ctx context.Context, from int) (_ []*backup.Index, size int64, _ error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	b, err := x.bucket(ctx)
	if err != nil {
		return nil, 0, err
	}
	release, err := x.reserve(ctx, x.bytes*int64(x.group))
	if err != nil {
		return nil, 0, err
	}
	defer release()
	end := min(from+x.group, len(x.manifest.Entries))
	group, errs := backup.OpenKeyIndexes(ctx, b.Unlimited(), x.manifest, from, end) // a client may be waiting
	for i := range group {
		if group[i] == nil && !backup.IsDamage(errs[i]) {
			return nil, 0, errs[i]
		}
	}
	for i, index := range group {
		if index == nil {
			continue
		}
		// What is in the file does not count, or it would be evicted and written again. It keeps 2 kB in memory.
		if group[i] = x.store(index); group[i] == index {
			size += index.Size()
		}
	}
	return group, size, nil
}

// store moves an index to the file if it can.
func (x *indexes) store(index *backup.Index) *backup.Index {
	if x.abandoned.Load() {
		return index
	}
	moved, err := index.Moved(func(content []byte) (io.ReaderAt, error) {
		length := int64(len(content))
		end := x.end.Add(length)
		_, err := x.file.WriteAt(content, end-length)
		if err == nil && (end-length)/indexSyncBytes != end/indexSyncBytes {
			err = x.file.Sync()
		}
		return io.NewSectionReader(x.file, end-length, length), err
	})
	if err != nil {
		x.abandon(err)
		return index
	}
	return moved
}

// prefetch reads the indexes of the wanted partitions into the file, so that no get has to. It goes on in the
// background until stop is called, and leaves what it cannot read to the lookups.
func (x *indexes) prefetch(life context.Context, want func(ring.Partition) bool) (stop func()) {
	ctx, cancel := context.WithCancel(life)
	var task sync.WaitGroup
	task.Go(func() {
		var reads errgroup.Group
		// Gets keep half of the memory for reads, which is twice the limit of groups.
		reads.SetLimit(int(min(max(x.groups.limit/(x.bytes*int64(x.group)), 1), indexPrefetches)))
		for p := 0; p < len(x.manifest.Entries) && ctx.Err() == nil && !x.abandoned.Load(); p++ {
			if !want(ring.Partition(p)) {
				continue
			}
			first := p
			reads.Go(func() error {
				_, err := x.of(ctx, life, first)
				return err
			})
			p += x.group - 1 - p%x.group
		}
		_ = reads.Wait() // a lookup tries again, and has the load report the error
	})
	return func() {
		cancel()
		task.Wait()
	}
}
