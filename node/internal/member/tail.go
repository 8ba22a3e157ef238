package member

import (
	"context"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/continuous"
	"kai/node/internal/bucket/load"
	"kai/node/internal/bucket/source"
)

// fromBase returns f with the snapshot that it starts from, without the tail that may follow it.
func fromBase(f ring.Founding) ring.Founding {
	f.Snapshot = backup.BaseOf(f.Snapshot)
	return f
}

// originTail returns nil unless f starts from a tail.
func (m *Member) originTail(f ring.Founding) *load.TailOptions {
	if !backup.IsTail(f.Snapshot) {
		return nil
	}
	return new(tuned(m, load.TailOptions{
		Open: func(ctx context.Context) (*source.Tail, error) {
			b, err := m.bucket.Get(ctx)
			if err != nil {
				return nil, err
			}
			return source.OpenTail(ctx, b, f.Snapshot)
		},
		Stored: func(p ring.Partition, hash uint64, key []byte) bool {
			_, found, err := m.store.Get(nil, p, hash, key)
			return found || err != nil
		},
	}))
}

// compactOrigin shortens the tail that the cluster starts from, on its first initial member. It runs beside the load of
// that tail, and so usually ends before the node serves.
func (m *Member) compactOrigin(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-m.membership.WhenFounded():
	}
	f, _ := m.membership.Founded()
	if m.bucket == nil || !backup.IsTail(f.Snapshot) || f.Nodes[0].ID != m.self || m.o.Identity.Boot > 1 {
		return nil
	}
	replaced := 0
	b, err := m.bucket.Get(ctx)
	if err == nil {
		shares := m.background()
		c := source.Compaction{
			Bucket: b, Node: string(m.self), MemoryBytes: shares.Preload,
			ObjectBytes: int(min(continuous.ObjectBytes, shares.LogObject)),
		}
		replaced, err = c.Run(ctx, f.Snapshot)
	}
	switch {
	case err != nil && ctx.Err() == nil:
		m.log.Warn("cannot compact the log's tail; the next resume tries again", "error", err)
	case err == nil && replaced > 0:
		m.log.Info("log tail compacted", "objects", replaced)
	}
	return nil
}
