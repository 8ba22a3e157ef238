package continuous

import (
	"context"

	"kai/backup"
	"kai/node/internal/bucket/rebuild"
	"kai/node/record"
)

// rebuildingBase returns a copy of p that reads its base as the cluster has loaded it: the snapshot that the cluster
// started from is rebuilt where it is damaged, also for the partitions that a snapshot of its own refers to it for.
// It adds the partitions that cannot be rebuilt exactly to inexact.
func (p *Point) rebuildingBase(inexact map[int]bool) *Point {
	q, intact := *p, map[int]bool{}
	q.ReadBase = func(
		ctx context.Context, want func(int) bool, partial bool, sink backup.Sink,
	) (backup.Restored, error) {
		var o rebuild.Options
		rebuilt := map[int]bool{}
		for i, e := range p.Base.Entries { // a base that only Target.ReadBase can read has none
			if want(i) && (e.Unavailable != "" || p.Base.Cluster != p.Cluster && !p.largeAndIntact(ctx, i, intact)) {
				o.Partitions, rebuilt[i] = append(o.Partitions, i), true
			}
		}
		done, err := p.ReadBase(ctx, func(i int) bool { return want(i) && !rebuilt[i] }, partial, sink)
		if err != nil {
			return done, err
		}
		o.Accepted = o.Partitions
		loaded := func(ctx context.Context, i int, items []backup.Item) error {
			for _, it := range items {
				if p.Base.Cluster == p.Cluster { // apply does this for the base of another cluster
					asLoaded(it, 0)
				}
			}
			return sink(ctx, i, items)
		}
		result, err := rebuild.Read(ctx, p.bucket, p.Base, o, loaded)
		for _, i := range result.Salvaged {
			inexact[i] = true
		}
		return done, err
	}
	return &q
}

// largeAndIntact reports whether a partition of the base exceeds memory and can be read without a rebuild, which would
// hold all of it. Finding that out takes a download, so known remembers the answers.
func (p *Point) largeAndIntact(ctx context.Context, partition int, known map[int]bool) bool {
	e := p.Base.Entries[partition]
	if _, checked := known[partition]; !checked && e.Bytes+e.Records*heldBytes > p.MemoryBytes {
		ignore := func(context.Context, int, []backup.Item) error { return nil }
		_, err := p.ReadBase(ctx, func(i int) bool { return i == partition }, false, ignore)
		known[partition] = err == nil
	}
	return known[partition]
}

// unavailable implements backup.Options.Unavailable. A partition that cannot be rebuilt stays unavailable, unless the
// log shows that clients have written to it: an operator has then accepted its loss.
func (s *foldSource) unavailable(ctx context.Context, partition int) (origin string, unavailable bool, err error) {
	if _, err := s.partition(ctx, partition); err != nil || !s.inexact[partition] {
		return "", false, err
	}
	flush, err := s.point.latestFlush(ctx, false)
	base := s.point.Base
	if err != nil || flush.Era != 0 && record.Precedes(record.NewStamp(record.Ticks(base.Cut), 0), flush.Era) {
		return "", false, err // nothing of the base is left to be missed
	}
	logged, written := *s.point, false
	logged.origin = nil
	logged.ReadBase = func(context.Context, func(int) bool, bool, backup.Sink) (none backup.Restored, _ error) {
		return none, nil
	}
	_, err = logged.Read(ctx, func(i int) bool { return i == partition }, false,
		func(_ context.Context, _ int, items []backup.Item) error {
			for _, it := range items {
				written = written || !record.Internal(it.Key)
			}
			return nil
		})
	if origin = s.point.originName; base.Cluster == s.point.Cluster {
		origin = base.Entries[partition].Unavailable
	}
	return origin, err == nil && !written, err
}
