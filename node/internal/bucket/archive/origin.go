package archive

import (
	"context"
	"time"

	"kai/backup"
	"kai/node/console"
	"kai/node/internal/base/ring"
)

// origin describes the initial snapshot, whose packs the cluster's snapshots may reuse.
//
// After a flush, equal sums prove nothing. Two generations may count the same era. And the load rewrites the register
// of a pending flush, and keeps that flush's era, without changing a ballot.
func (a *Archiver) origin() backup.Origin {
	return backup.Origin{
		Snapshot:       backup.BaseOf(a.o.Founding.Snapshot),
		SumsComparable: func(p int) bool { return a.o.NeverFlushed(ring.Partition(p)) },
	}
}

// findInherited returns the origin's snapshot if it is known to be complete and the cluster's newest. Once the cluster
// has had one of its own, tombstones may have been purged, so the origin cannot replace that. It follows observe.
func (a *Archiver) findInherited(ctx context.Context, b *backup.Bucket) *console.Inherited {
	s := a.catalog.Sources()
	if s.Origin == "" || !a.health.lost.IsZero() {
		return nil
	}
	if complete, _ := backup.IsComplete(ctx, b, s.Base.Snapshot); !complete { // the catalog reads a manifest only once
		return nil
	}
	return &console.Inherited{Snapshot: s.Base.Snapshot, Cut: s.Base.Cut.UTC().Truncate(time.Second)}
}

// AwaitsFirstSnapshot reports whether the cluster started from a snapshot, and its first scheduled one is not known to
// be complete. Until then it may be serving partitions that no node has read, and that could turn out damaged.
func (a *Archiver) AwaitsFirstSnapshot() bool {
	return a.o.Founding.Snapshot != "" && a.o.Interval > 0 && a.Newest().IsZero()
}
