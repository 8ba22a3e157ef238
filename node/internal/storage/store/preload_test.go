package store

import (
	"errors"
	"testing"

	"kai/node/internal/base/ring"
	"kai/node/internal/test/memstore"
)

func TestPreloadLeavesALargeValueOnTheDisk(t *testing.T) {
	bubble(t, withBlobs, func(t *testing.T, s *Store, disk *memstore.Disk, _ *memstore.Table) {
		put(t, s, "large", 1, 500)
		flushed(t, s)
		key := []byte("large")
		hash := ring.Hash(key)
		p := ring.PartitionOf(hash, testPartitions)
		if skipped := s.Preload(p, hash, key, 600); skipped != 0 {
			t.Errorf("skipped %d bytes within the limit", skipped)
		}
		disk.SetFaults(memstore.DiskFaults{Read: errors.New("unreadable")})
		if skipped := s.Preload(p, hash, key, 100); skipped < 500 || skipped > 600 {
			t.Errorf("skipped %d bytes of a value of 500", skipped)
		}
		disk.SetFaults(memstore.DiskFaults{})
		if n := got(t, s, "large"); n != 1 {
			t.Errorf("the record is %d afterwards", n)
		}
	})
}
