package member

import (
	"context"

	"kai/backup"
	"kai/node/internal/bucket/bootstrap"
	"kai/node/internal/bucket/source"
	"kai/node/ring"
)

// fromBase returns f with the snapshot that it starts from, without the tail that may follow it.
func fromBase(f ring.Founding) ring.Founding {
	f.Snapshot = backup.BaseOf(f.Snapshot)
	return f
}

// originTail returns nil unless f starts from a tail.
func (m *Member) originTail(f ring.Founding) *bootstrap.Origin {
	if !backup.IsTail(f.Snapshot) {
		return nil
	}
	return new(tuned(m, bootstrap.Origin{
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
