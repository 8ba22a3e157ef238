package continuous

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"kai/backup"
	"kai/node/internal/bucket/rebuild"
	"kai/node/internal/bucket/source"
	"kai/node/record"
)

// rebuildingBase returns a copy of p that reads its base as the cluster has loaded it: the snapshot that the cluster
// started from is rebuilt where it is damaged, also for the partitions that a snapshot of its own refers to it for.
// A partition that cannot be rebuilt exactly is an error, unless CheckBase has decided what becomes of it.
func (p *Point) rebuildingBase() *Point {
	q, intact := *p, map[int]bool{}
	q.indexed = false
	q.ReadBase = func(
		ctx context.Context, want func(int) bool, partial bool, sink backup.Sink,
	) (backup.Restored, error) {
		o := rebuild.Options{Accepted: slices.Collect(maps.Keys(p.inexact))}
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
		result, err := rebuild.Read(ctx, p.bucket, p.Base, o, sink)
		if err == nil && len(result.Lost) > 0 {
			err = fmt.Errorf("cannot rebuild partition %d: %w", result.Lost[0].Partition, result.Lost[0].Err)
		}
		return done, err
	}
	return &q
}

// largeAndIntact reports whether a partition of the base exceeds memory and can be read without a rebuild, which would
// hold all of it. Finding that out takes a download, so known remembers the answers.
func (p *Point) largeAndIntact(ctx context.Context, partition int, known map[int]bool) bool {
	e := p.Base.Entries[partition]
	if _, checked := known[partition]; !checked && e.Bytes+e.Records*source.HeldBytes > p.MemoryBytes {
		_, err := p.ReadBase(ctx, func(i int) bool { return i == partition }, false, discard)
		known[partition] = err == nil
	}
	return known[partition]
}

// fate is what a fold does with a partition of the base that cannot be rebuilt exactly.
type fate uint8

const (
	// staysUnavailable stores a reference to the damaged snapshot. Such an entry cannot hold later writes.
	staysUnavailable fate = iota + 1
	// salvaged stores what is left of the partition, and the later writes. It cannot be undone.
	salvaged
)

// BaseCheck is what CheckBase needs to know.
type BaseCheck struct {
	// Faults are those of a read-back of the base.
	Faults []backup.Fault
	// Unlogged reports whether a partition may have writes that the log does not have yet.
	Unlogged func(partition int) bool
	// Accept gives up whatever cannot be rebuilt.
	Accept bool
}

// CheckBase decides what Fold does with the partitions of the base that cannot be rebuilt exactly. One without later
// writes stays unavailable. Any other is salvaged if an operator has accepted its loss, and otherwise returned as
// refused, which makes Fold fail. A write proves no consent, because nodes serve the intact leaves of such a partition.
func (p *Point) CheckBase(ctx context.Context, c BaseCheck) (accepted []int, refused []backup.Fault, err error) {
	var o rebuild.Options
	for i, e := range p.Base.Entries {
		if e.Unavailable != "" || slices.ContainsFunc(c.Faults, func(f backup.Fault) bool { return f.Partition == i }) {
			o.Partitions = append(o.Partitions, i)
		}
	}
	result, err := rebuild.Read(ctx, p.bucket, p.Base, o, discard)
	if err != nil || len(result.Lost) == 0 {
		return nil, nil, err
	}
	// The flush register may be in one of these partitions, so this copy reads what is left of them all.
	remains := *p
	remains.inexact = map[int]fate{}
	for _, f := range result.Lost {
		remains.inexact[f.Partition] = salvaged
	}
	flush, err := remains.rebuildingBase().latestFlush(ctx, false)
	if err != nil {
		return nil, nil, err
	}
	if flush.Era != 0 && record.Precedes(record.NewStamp(record.Ticks(p.Base.Cut), 0), flush.Era) {
		p.inexact = remains.inexact // nothing of the base is left to be missed
		return nil, nil, nil
	}
	written, err := p.written(ctx, flush, func(i int) bool { return remains.inexact[i] != 0 })
	if err != nil {
		return nil, nil, err
	}
	confirmed, _, err := backup.SalvageRequests(ctx, p.bucket, p.Base.Snapshot)
	if err != nil {
		return nil, nil, err
	}
	p.inexact = map[int]fate{}
	for _, f := range result.Lost {
		switch i := f.Partition; {
		case !written[i] && !c.Unlogged(i):
			p.inexact[i] = staysUnavailable
		case c.Accept || slices.Contains(confirmed, i):
			p.inexact[i], accepted = salvaged, append(accepted, i)
		default:
			refused = append(refused, f)
		}
	}
	return accepted, refused, nil
}

func discard(context.Context, int, []backup.Item) error { return nil }

// written returns those of the wanted partitions for which the log has a client's key.
func (p *Point) written(ctx context.Context, flush flushRegister, want func(int) bool) (map[int]bool, error) {
	logged, written := *p, map[int]bool{}
	logged.ReadBase, logged.tail, logged.knownFlush = nil, nil, &flush
	_, err := logged.Read(ctx, want, false, func(_ context.Context, i int, items []backup.Item) error {
		for _, it := range items {
			written[i] = written[i] || !record.Internal(it.Key)
		}
		return nil
	})
	return written, err
}

// unavailable implements backup.Options.Unavailable.
func (p *Point) unavailable(_ context.Context, partition int) (origin string, unavailable bool, err error) {
	if p.inexact[partition] != staysUnavailable {
		return "", false, nil
	}
	if p.Base.Cluster == p.Cluster {
		return p.Base.Entries[partition].Unavailable, true, nil
	}
	return cmp.Or(p.origin, p.Base.Snapshot), true, nil
}
