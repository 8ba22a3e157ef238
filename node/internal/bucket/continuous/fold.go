package continuous

import (
	"context"
	"log/slog"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/archive"
	"kai/node/message"
	"kai/node/record"
	"kai/node/ring"
)

// Fold stores a point as an ordinary snapshot of its cluster, with Complete as the cut, so that a new generation can
// start from it. The cluster must have stopped. It uploads only what differs from the cluster's newest snapshot.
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
	source := &foldSource{fail: fail, progress: progress, inexact: map[int]bool{}}
	source.point = p.rebuildingBase(source.inexact)
	done, err := backup.New(backup.Options{
		Bucket: p.bucket, Cluster: p.Cluster, Node: "recovery", Partitions: begin.Partitions, Leaves: begin.Leaves,
		Source: source, Unavailable: source.unavailable, IsUserRecord: archive.IsUserRecord,
		Patience: archive.Patience, Look: time.Second, JoinOnly: true, Logger: slog.New(slog.DiscardHandler),
	}).Take(ctx, name, func(int) time.Duration { return 0 })
	if cause := context.Cause(ctx); err != nil && cause != nil {
		err = cause
	}
	return done.Manifest, err
}

// foldSource is a point as a backup.Source. It holds a range of partitions in memory.
type foldSource struct {
	point    *Point
	fail     func(error) // a snapshot would retry a partition for hours
	progress Progress
	held     map[int][]backup.Record
	inexact  map[int]bool // partitions of the base that could not be rebuilt
}

func (s *foldSource) records(ctx context.Context, partition int) ([]backup.Record, error) {
	if records, ok := s.held[partition]; ok {
		return records, nil
	}
	base := s.point.Base
	var bytes int64
	for _, e := range base.Entries {
		bytes += e.Bytes
	}
	s.held = map[int][]backup.Record{}
	for i := range s.point.stride(bytes) {
		s.held[partition+i] = nil
	}
	want := func(i int) bool { _, ok := s.held[i]; return ok }
	_, err := s.point.Read(ctx, want, false, func(_ context.Context, i int, items []backup.Item) error {
		for _, it := range items {
			hash := ring.Hash(it.Key)
			s.held[i] = append(s.held[i], backup.Record{
				Key: it.Key, Value: it.Value, Leaf: message.Leaf(hash), Sum: message.Term(hash, record.PeekBallot(it.Value)),
			})
		}
		return nil
	})
	if err != nil {
		s.held = nil
		s.fail(err)
	}
	return s.held[partition], err
}

// Sums implements backup.Source.
func (s *foldSource) Sums(ctx context.Context, partition int) ([]uint64, error) {
	records, err := s.records(ctx, partition)
	sums := make([]uint64, archive.Leaves)
	for _, r := range records {
		sums[r.Leaf] += r.Sum
	}
	if s.progress != nil {
		s.progress(partition+1, s.point.Base.Partitions)
	}
	return sums, err
}

// Records implements backup.Source.
func (s *foldSource) Records(
	ctx context.Context, partition int, leaves []int, yield func(backup.Record) error, pause func() error,
) error {
	records, err := s.records(ctx, partition)
	var wanted message.LeafSet
	for _, leaf := range leaves {
		wanted.Add(leaf)
	}
	for i, size := 0, 0; i < len(records) && err == nil; i++ {
		if r := records[i]; wanted.Has(r.Leaf) {
			if err, size = yield(r), size+len(r.Key)+len(r.Value); err == nil && size >= 1<<20 {
				err, size = pause(), 0
			}
		}
	}
	return err
}
