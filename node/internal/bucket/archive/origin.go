package archive

import (
	"context"
	"time"

	"kai/backup"
	"kai/node/internal/ops/api"
	"kai/node/ring"
)

// origin describes the initial snapshot, if the cluster's snapshots may reuse its packs.
//
// After a flush, equal sums prove nothing. Two generations may count the same era. And the load rewrites the register
// of a pending flush, and keeps that flush's era, without changing a ballot.
func (a *Archiver) origin() backup.Origin {
	if a.o.Inherits == nil || !a.o.Inherits() {
		return backup.Origin{}
	}
	return backup.Origin{
		Snapshot:       backup.BaseOf(a.o.Founding.Snapshot),
		SumsComparable: func(p int) bool { return a.o.NeverFlushed(ring.Partition(p)) },
	}
}

// findInherited returns the origin's snapshot if it is known to be complete and the cluster's newest. Once the cluster
// has had one of its own, tombstones may have been purged, so the origin cannot replace that. It follows observe.
func (a *Archiver) findInherited(ctx context.Context, b *backup.Bucket) *api.Inherited {
	name := backup.BaseOf(a.o.Founding.Snapshot)
	if a.catalog.State(name) == backup.Absent || a.health.newest.Snapshot != "" || !a.health.lost.IsZero() {
		return nil
	}
	if known := a.inherited.Load(); known != nil { // a manifest is large, so it is read only once
		if complete, _ := backup.IsComplete(ctx, b, name); complete {
			return known
		}
	}
	m, err := backup.Open(ctx, b, name)
	if err != nil {
		return nil
	}
	return &api.Inherited{Snapshot: name, Cut: m.Cut.UTC().Truncate(time.Second)}
}

// AwaitsFirstSnapshot reports whether the cluster started from a snapshot, and its first scheduled one is not known to
// be complete. Until then it may be serving partitions that no node has read, and that could turn out damaged.
func (a *Archiver) AwaitsFirstSnapshot() bool {
	return a.o.Founding.Snapshot != "" && a.o.Interval > 0 && a.Newest().IsZero()
}
