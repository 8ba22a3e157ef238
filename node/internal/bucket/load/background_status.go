package load

import (
	"context"
	"errors"
	"fmt"

	"kai/backup"
	"kai/node/console"
	"kai/node/internal/storage/store"
)

// Status returns nil unless the load is under way.
func (b *Background) Status() *console.Loading {
	if b == nil || !b.loading.Load() {
		return nil
	}
	s := &console.Loading{Snapshot: b.o.Founding.Snapshot, Partitions: len(b.partitions), Problem: b.Reason()}
	l := b.leaves.Load()
	for _, p := range b.partitions {
		var bytes int64
		if l != nil {
			bytes = l.manifest.Entries[p].Bytes
		}
		if s.Bytes += bytes; !b.replica.Unloaded(p) {
			s.LoadedPartitions, s.LoadedBytes = s.LoadedPartitions+1, s.LoadedBytes+bytes
		}
	}
	return s
}

// stall is why the last try of the load has failed, and what the operator can do.
type stall struct{ problem, fix string }

// Problem says why the load is stalled, and what to do. Both are empty if all is well.
func (b *Background) Problem() (problem, fix string) {
	if b == nil {
		return "", ""
	} else if s := b.stall.Load(); s != nil {
		return s.problem, s.fix
	}
	return "", ""
}

// Reason joins the results of Problem into one text.
func (b *Background) Reason() string {
	if problem, fix := b.Problem(); problem != "" {
		return problem + ". " + fix
	}
	return ""
}

func (b *Background) describe(err error) *stall {
	fix := "Check the bucket and this node's access to it."
	if backup.IsDamage(err) {
		fix = b.o.Quarantine.Fix()
	} else if errors.Is(err, store.ErrFull) {
		fix = "Free some disk space, or use a larger disk."
	}
	return &stall{fix: fix, problem: fmt.Sprintf("this node cannot load %d partitions of snapshot %s (%v), "+
		"so requests for their keys and new snapshots may fail", len(b.unloaded()), b.o.Founding.Snapshot, err)}
}

func (b *Background) logProgress(ctx context.Context) (stop func()) {
	return everySecond(ctx, func(logs bool) {
		switch s := b.Status(); {
		case !logs || s == nil || s.Problem != "":
		case b.download.running.Load():
			b.o.Logger.Info("downloading snapshot", "snapshot", s.Snapshot, "bytes", b.download.bytes.Load())
		default:
			b.o.Logger.Info("loading snapshot", "snapshot", s.Snapshot, "partitions", s.LoadedPartitions,
				"of_partitions", s.Partitions, "bytes", s.LoadedBytes, "of_at_most", s.Bytes)
		}
	})
}
