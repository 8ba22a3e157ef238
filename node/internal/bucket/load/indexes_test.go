package load

import (
	"context"
	"os"
	"testing"
	"testing/synctest"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/test/fleet/simbucket"
)

func TestPrefetchLeavesMemoryForGets(t *testing.T) {
	const memory = 64 << 20
	for _, records := range []int64{1000, 1_000_000, 2_500_000} {
		synctest.Test(t, func(t *testing.T) {
			m := &backup.Manifest{Entries: make([]backup.Entry, 1024)}
			for i := range m.Entries {
				m.Entries[i].Records = records
			}
			bucket := func(context.Context) (*backup.Bucket, error) {
				return &backup.Bucket{Bucket: new(simbucket.Bucket).Open(nil)}, nil
			}
			rules := &attempt{Options: Options{Logger: discard}}
			rules.Scratch = func() (Scratch, error) { return os.CreateTemp(t.TempDir(), "") }
			l := newLeaves(bucket, m, rules, memory)
			defer l.indexes.close()
			ctx, cancel := context.WithCancel(t.Context())
			l.indexes.reserve = func(ctx context.Context, bytes int64) (func(), error) {
				if release, err := l.reserve(ctx, bytes); err == nil {
					defer release()
					<-ctx.Done() // a slow download
				}
				return nil, ctx.Err()
			}
			stop := l.indexes.prefetch(ctx, func(ring.Partition) bool { return true })
			synctest.Wait()
			if l.reading.TryAcquire(lookupShares) {
				t.Errorf("no index of %d records is being read", records)
			} else if !l.reading.TryAcquire(lookupShares / 3) {
				t.Errorf("indexes of %d records take the memory of the gets", records)
			}
			cancel()
			stop()
		})
	}
}
