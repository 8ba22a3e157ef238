package backup

import (
	"context"
	"crypto/sha256"
	"sync"
)

// VerifyChecksums reads every pack of m and checks it against its name. Unlike Verify it needs no key, and so it
// detects damage but not forgery. An unreachable bucket is an error, not a fault. progress may be nil.
func VerifyChecksums(ctx context.Context, b *Bucket, m *Manifest, progress func(done, of int)) ([]Fault, error) {
	var ids []PackID
	partitions := map[PackID][]int{}
	for _, e := range m.Entries {
		for _, pack := range e.Packs {
			if partitions[pack.ID] == nil {
				ids = append(ids, pack.ID)
			}
			partitions[pack.ID] = append(partitions[pack.ID], e.Partition)
		}
	}
	var mu sync.Mutex
	var faults []Fault
	done := 0
	err := sideBySide(ctx, len(ids), func(ctx context.Context, i int) error {
		id := ids[i]
		content, err := get(ctx, b, packKey(id))
		if unread(err) {
			return err
		}
		if err == nil && sha256.Sum256(content) != id {
			err = errPackChecksum
		}
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			for _, p := range partitions[id] {
				faults = append(faults, Fault{Object: packKey(id), Partition: p, Err: err})
			}
		}
		if done++; progress != nil {
			progress(done, len(ids))
		}
		return nil
	})
	return faults, err
}
