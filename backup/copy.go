package backup

import (
	"cmp"
	"context"
	"errors"
	"io"
	"iter"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
)

const (
	// copySyncBytes is how much of a Copy is written between two syncs. The syncs bound its dirty pages, which count
	// against the memory limit and would delay the syncs of other files.
	copySyncBytes = 8 << 20
	// copyGroupBytes bounds the records of the partitions that share requests.
	copyGroupBytes = 32 << 20
)

// CopyFile holds the bytes of a Copy. Nothing relies on its content: see Copy.
type CopyFile interface {
	io.ReaderAt
	io.WriterAt
	Sync() error
}

// Copy is a local cache of parts of packs, in front of a bucket. It holds their bytes as they are stored, so encrypted
// ones stay encrypted. A frame that is missing from it, unreadable or fails its checksum is read from the bucket.
// It is safe for concurrent use.
type Copy struct {
	file     CopyFile
	rejected func(error)
	end      atomic.Int64 // of the file, including writes under way

	mu      sync.RWMutex
	extents map[PackID][]extent
}

// extent is a range of a pack that lies at an offset of the file.
type extent struct{ offset, length, at int64 }

// NewCopy returns an empty copy in file. It calls rejected whenever a frame that it should have cannot be used.
func NewCopy(file CopyFile, rejected func(error)) *Copy {
	return &Copy{file: file, rejected: rejected, extents: map[PackID][]extent{}}
}

// WithCopy returns the same bucket, whose frames are read from c if possible. c may be nil. Checks of the bucket, such
// as Verify, must not use the result.
func (b *Bucket) WithCopy(c *Copy) *Bucket {
	cached := *b
	cached.copy = c
	return &cached
}

// CopyTurn blocks until a download of so many bytes may begin. done is called when that has ended.
type CopyTurn func(ctx context.Context, bytes int64) (done func(), err error)

// Download copies the tables and frames of the wanted partitions of m. Its requests run concurrently, as far as turn
// allows. It leaves out what is damaged, because readers report that. After an error, the copy keeps what it has.
func (c *Copy) Download(ctx context.Context, b *Bucket, m *Manifest, want func(int) bool, turn CopyTurn) error {
	b, err := b.WithCopy(c).reader(m)
	if err != nil {
		return err
	}
	unwanted := func(e Entry) bool { return e.Unavailable != "" || !want(e.Partition) }
	wanted := slices.DeleteFunc(slices.Clone(m.Entries), unwanted)
	for _, batch := range batches(wanted, len(wanted), fetchSize, Entry.tableBytes) {
		entries := wanted[batch[0]:batch[1]]
		var tables []Ref
		for _, e := range entries {
			tables = append(tables, e.refs()...)
		}
		if err := c.download(ctx, b, slices.Values([][]Ref{tables}), turn); err != nil {
			return err
		}
		if err := c.download(ctx, b, framesOf(ctx, b, m, entries, want), turn); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// framesOf yields the frames of neighboring partitions together. It asks want as late as possible.
func framesOf(ctx context.Context, b *Bucket, m *Manifest, entries []Entry, want func(int) bool) iter.Seq[[]Ref] {
	return func(yield func([]Ref) bool) {
		tables := fetchTables(ctx, b, entries)
		for _, group := range batches(entries, len(entries), copyGroupBytes, func(e Entry) int64 { return e.Bytes }) {
			var frames []Ref
			for i := group[0]; i < group[1]; i++ {
				if o, _, err := entries[i].decode(b, tables[i], m.Leaves); err == nil && want(entries[i].Partition) {
					frames = slices.Concat(frames, o.last().usedRefs(), locatorRefs(o.last().frames))
				}
			}
			if !yield(frames) {
				return
			}
		}
	}
}

// download copies the frames that c does not have yet. Those of one group share requests.
func (c *Copy) download(ctx context.Context, b *Bucket, groups iter.Seq[[]Ref], turn CopyTurn) error {
	requests, ctx := errgroup.WithContext(ctx)
	for refs := range groups {
		refs = slices.DeleteFunc(refs, c.has)
		for _, run := range runs(refs) {
			first, length := refs[run[0]], span(refs, run)
			done, err := turn(ctx, length)
			if err != nil {
				return cmp.Or(requests.Wait(), err)
			}
			requests.Go(func() error {
				defer done()
				return c.fetch(ctx, b, first.Pack, first.Offset, length)
			})
		}
	}
	return requests.Wait()
}

// fetch copies a range of a pack, unless that is missing or too short.
func (c *Copy) fetch(ctx context.Context, b *Bucket, pack PackID, offset, length int64) error {
	content, err := getRange(ctx, b, packKey(pack), offset, length)
	if IsDamage(err) {
		return nil
	} else if err != nil {
		return err
	}
	end := c.end.Add(length)
	at := end - length
	if _, err := c.file.WriteAt(content, at); err != nil {
		return err
	}
	c.mu.Lock()
	c.extents[pack] = append(c.extents[pack], extent{offset, length, at})
	c.mu.Unlock()
	if at/copySyncBytes == end/copySyncBytes {
		return nil
	}
	return c.file.Sync()
}

// locate returns the offset of a frame in the file.
func (c *Copy) locate(f Ref) (at int64, found bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, e := range c.extents[f.Pack] {
		if e.offset <= f.Offset && f.Offset+f.Length <= e.offset+e.length {
			return e.at + f.Offset - e.offset, true
		}
	}
	return 0, false
}

func (c *Copy) has(f Ref) bool {
	_, found := c.locate(f)
	return found
}

// read returns the frames of a run, or nil if the bucket must be asked. c may be nil.
func (c *Copy) read(refs []Ref, run []int) stored {
	if c == nil || slices.ContainsFunc(run, func(i int) bool { return !c.has(refs[i]) }) {
		return nil
	}
	frames := make(stored, len(run))
	for k, i := range run {
		at, _ := c.locate(refs[i])
		frame := make([]byte, refs[i].Length)
		_, err := c.file.ReadAt(frame, at)
		if err == nil && sumOf(frame) != refs[i].Sum {
			err = errCopyChecksum
		}
		if err != nil {
			c.rejected(err)
			return nil
		}
		frames[k].frame = frame
	}
	return frames
}

var errCopyChecksum = errors.New("a frame fails its checksum")
