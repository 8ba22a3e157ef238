package archive

import (
	"context"
	"errors"
	"slices"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
)

// NewestKeys calls fn with the keys that the newest snapshot has of p. The snapshot has all that was written before the
// returned time, unless that was purged. The time is zero if no snapshot can show this.
func (a *Archiver) NewestKeys(ctx context.Context, p ring.Partition, fn func(key []byte)) (time.Time, error) {
	b, err := a.o.Bucket(ctx)
	if err != nil {
		return time.Time{}, err
	}
	name, err := a.findNewest(ctx, b)
	if err != nil {
		return time.Time{}, err
	}
	complete, err := a.readKeys(ctx, b, name, p, fn)
	if errors.Is(err, errNoSnapshot) || backup.IsDamage(err) { // waiting would not help
		a.o.Logger.Warn("deleted keys may be back in a damaged partition, because no snapshot of it can be read",
			"partition", p, "error", err)
		return time.Time{}, nil
	}
	return complete, err
}

// CompleteBefore returns a time such that m has every record with an earlier stamp, unless that was purged.
func CompleteBefore(m *backup.Manifest) time.Time { return m.Cut.Add(-defaultMargin) }

var errNoSnapshot = errors.New("the bucket has no usable snapshot of it")

// findNewest is NewestName, but asks the bucket if no poll has found a snapshot yet.
func (a *Archiver) findNewest(ctx context.Context, b *backup.Bucket) (string, error) {
	if name := a.NewestName(); name != "" {
		return name, nil
	}
	catalog := backup.Catalog{Cluster: a.o.Founding.ClusterID}
	if err := catalog.Refresh(ctx, b); err != nil {
		return "", err
	}
	for _, s := range slices.Backward(catalog.Select(catalog.Cluster, backup.Complete)) {
		if a.trusts(b, s.Key, s.Signed) {
			return s.Snapshot, nil
		}
	}
	return "", nil
}

func (a *Archiver) readKeys(
	ctx context.Context, b *backup.Bucket, name string, p ring.Partition, fn func(key []byte),
) (complete time.Time, err error) {
	if name == "" {
		return complete, errNoSnapshot
	}
	m, err := backup.Open(ctx, b, name)
	if err != nil {
		return complete, err
	}
	ours := m.Cluster == a.o.Founding.ClusterID && m.Partitions == a.o.Founding.Partitions
	authentic := b.Key == nil || b.Signed(m) || a.trusts(b, m.Key, false)
	if !ours || !authentic || m.Entries[p].Unavailable != "" {
		return complete, errNoSnapshot
	}
	wanted := func(partition int) bool { return partition == int(p) }
	_, err = backup.Restore(ctx, b, m, wanted, false, func(_ context.Context, _ int, items []backup.Item) error {
		for _, item := range items {
			fn(item.Key)
		}
		return nil
	})
	return CompleteBefore(m), err
}
