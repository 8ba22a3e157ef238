package continuous

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/source"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// FoldedPrefix starts the name of a snapshot that includes the whole log of a lost cluster.
const FoldedPrefix = "recovered-"

// Fold stores a point as an ordinary snapshot of its cluster, with Complete as the cut, so that a new generation can
// start from it. The cluster must have stopped. It uploads only what differs from the cluster's newest snapshot, or
// from its origin. If the base may be damaged, call CheckBase first.
func (p *Point) Fold(ctx context.Context, name string, progress Progress) (*backup.Manifest, error) {
	begin := backup.Begin{
		Cluster: p.Cluster, Snapshot: name, Partitions: p.Base.Partitions, Leaves: archive.Leaves,
		Cut: later(p.Complete, p.Base.Cut.Add(time.Nanosecond)), // it must be newer than its base
	}
	if err := backup.Announce(ctx, p.bucket, &begin, max(0, time.Since(begin.Cut))+archive.Patience); err != nil {
		return nil, err
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	records := &foldSource{point: p.rebuildingBase(), fail: fail, progress: progress}
	done, err := backup.New(backup.Options{
		Bucket: p.bucket, Cluster: p.Cluster, Node: "recovery", Partitions: begin.Partitions, Leaves: begin.Leaves,
		Source: records, Unavailable: p.unavailable, IsUserRecord: archive.IsUserRecord, Origin: p.reusableOrigin(),
		Patience: archive.Patience, Look: time.Second, JoinOnly: true, Logger: slog.New(slog.DiscardHandler),
	}).Take(ctx, name, func(int) time.Duration { return 0 })
	if cause := context.Cause(ctx); err != nil && cause != nil {
		err = cause
	}
	return done.Manifest, err
}

// reusableOrigin returns the base if it is an earlier generation's, so that the fold reuses its packs.
func (p *Point) reusableOrigin() backup.Origin {
	if p.Base.Cluster == p.Cluster {
		return backup.Origin{}
	}
	return backup.Origin{Snapshot: p.Base.Snapshot} // records are compared, because the log may hold a flush
}

// foldSource is a point as a backup.Source. It holds a range of partitions in memory. A partition that does not fit is
// read again whenever its records are needed.
type foldSource struct {
	backup.NoChangeIndex
	point    *Point
	fail     func(error) // a snapshot would retry a partition for hours
	progress Progress
	current  map[int]*foldPartition
}

// foldPartition is what one reading of a partition has left in memory.
type foldPartition struct {
	sums    []uint64
	records []backup.Record
	bytes   int64 // of records
	dropped bool  // the records did not fit
}

func recordOf(it backup.Item) backup.Record {
	hash := ring.Hash(it.Key)
	return backup.Record{
		Key: it.Key, Value: it.Value, Leaf: message.Leaf(hash), Sum: message.Term(hash, record.PeekBallot(it.Value)),
	}
}

// add counts a record, and keeps it if there is room. It returns the room that is left.
func (f *foldPartition) add(r backup.Record, room int64) int64 {
	if f.sums[r.Leaf] += r.Sum; f.dropped {
		return room
	}
	size := int64(len(r.Key)+len(r.Value)) + source.HeldBytes
	if size > room {
		f.records, f.dropped = nil, true
		return room + f.bytes
	}
	own := slices.Concat(r.Key, r.Value) // the frame may be mostly records that are not needed
	r.Key, r.Value = own[:len(r.Key)], own[len(r.Key):]
	f.records, f.bytes = append(f.records, r), f.bytes+size
	return room - size
}

// partition reads a range of partitions, unless the current range has the wanted one.
func (s *foldSource) partition(ctx context.Context, wanted int) (*foldPartition, error) {
	if f := s.current[wanted]; f != nil {
		return f, nil
	}
	_, bytes := s.point.logSize()
	for _, e := range s.point.Base.Entries {
		bytes += e.Bytes + e.Records*source.HeldBytes
	}
	s.current = map[int]*foldPartition{}
	for i := range max(1, s.point.Base.Partitions/int(1+bytes/s.point.MemoryBytes)) {
		s.current[wanted+i] = &foldPartition{sums: make([]uint64, archive.Leaves)}
	}
	room, want := s.point.MemoryBytes, func(i int) bool { return s.current[i] != nil }
	_, err := s.point.Read(ctx, want, false, func(_ context.Context, i int, items []backup.Item) error {
		for _, it := range items {
			room = s.current[i].add(recordOf(it), room)
		}
		return nil
	})
	if err != nil {
		s.current = nil
		s.fail(err)
	}
	return s.current[wanted], err
}

// Sums implements backup.Source.
func (s *foldSource) Sums(ctx context.Context, partition int) ([]uint64, error) {
	f, err := s.partition(ctx, partition)
	if err != nil {
		return nil, err
	}
	if s.progress != nil {
		s.progress(partition+1, s.point.Base.Partitions)
	}
	return slices.Clone(f.sums), nil
}

// Records implements backup.Source.
func (s *foldSource) Records(
	ctx context.Context, partition int, leaves []int, yield func(backup.Record) error, pause func() error,
) error {
	f, err := s.partition(ctx, partition)
	if err != nil {
		return err
	}
	var wanted message.LeafSet
	for _, leaf := range leaves {
		wanted.Add(leaf)
	}
	size := 0
	visit := func(r backup.Record) (err error) {
		if wanted.Has(r.Leaf) {
			if err, size = yield(r), size+len(r.Key)+len(r.Value); err == nil && size >= 1<<20 {
				err, size = pause(), 0
			}
		}
		return err
	}
	if f.dropped {
		return s.stream(ctx, partition, visit)
	}
	for i := 0; i < len(f.records) && err == nil; i++ {
		err = visit(f.records[i])
	}
	return err
}

// stream visits the records of a partition as they arrive from the bucket.
func (s *foldSource) stream(ctx context.Context, partition int, visit func(backup.Record) error) error {
	var refused error
	want := func(i int) bool { return i == partition }
	_, err := s.point.Read(ctx, want, false, func(_ context.Context, _ int, items []backup.Item) error {
		for i := 0; i < len(items) && refused == nil; i++ {
			refused = visit(recordOf(items[i]))
		}
		return refused
	})
	if err != nil && refused == nil { // the snapshot retries its own failures
		s.fail(err)
	}
	return cmp.Or(refused, err)
}
