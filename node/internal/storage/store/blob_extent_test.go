package store

import (
	"fmt"
	"testing"
	"testing/synctest"

	"kai/node/internal/base/ring"
	"kai/node/internal/test/memstore"
	"kai/node/record"
)

// extentBytes returns the size of the extents that a scan of p reads, and that of its own entries in them.
func extentBytes(t *testing.T, s *Store, p ring.Partition) (requests int, read, own int64) {
	seen := map[[2]int64]bool{}
	err := s.table.Scan(appendTableKey(nil, p, nil), appendTableKey(nil, p+1, nil), func(key, value []byte) error {
		at, err := parsePointer(key, value)
		s.blobs.mu.RLock()
		defer s.blobs.mu.RUnlock()
		from, to := s.blobs.files[at.file].extentAt(at.offset)
		if id := [2]int64{int64(at.file), from}; !seen[id] {
			seen[id], read = true, read+to-from
		}
		own += at.entrySize(key)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return len(seen), read, own
}

func TestScanReadsTheRunsOfItsPartition(t *testing.T) {
	const partitions, batches, perRun = 4, 3, 40
	synctest.Test(t, func(t *testing.T) {
		opts := Options{Disk: emptyDisk(), Table: memstore.NewTable()}
		s, stop := running(t, opts)
		for batch := range batches {
			for i := range partitions * perRun {
				key, w := fmt.Append(nil, i, "-", batch), make(waiter, 1)
				enc := record.Append(nil, key, &record.Record{Kind: record.Value, Value: make([]byte, 2000)})
				s.Put(ring.Partition(i%partitions), ring.Hash(key), key, enc, w)
				if err := <-w; err != nil {
					t.Fatal(err)
				}
			}
			flushed(t, s)
		}
		for _, when := range []string{"before", "after"} {
			if requests, read, own := extentBytes(t, s, 2); requests != batches || read != own {
				t.Errorf("%s a restart: %d requests read %d bytes for %d", when, requests, read, own)
			}
			stop()
			s, stop = running(t, opts)
		}
		stop()
	})
}
