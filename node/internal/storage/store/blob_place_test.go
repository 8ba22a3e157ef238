package store

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/test/memstore"
	"kai/node/record"
)

// spreadStore is a store with the default rules for blob files, and keys that take turns among some partitions.
type spreadStore struct {
	*Store
	t          *testing.T
	partitions int
	expires    uint32
	frees      uint32 // what each write replaces
}

func withSpreadStore(t *testing.T, overlay int64, partitions int, test func(s spreadStore)) {
	synctest.Test(t, func(t *testing.T) {
		s, stop := running(t, Options{
			Disk: emptyDisk(), Table: memstore.NewTable(),
			OverlayBytes: overlay,
		})
		defer stop()
		test(spreadStore{Store: s, t: t, partitions: partitions})
	})
}

// write stores values of a size under the keys in a range, or with size 0 purges them.
func (s spreadStore) write(from, to, size int) {
	for i := from; i < to; i++ {
		key, w, p := []byte(numberedKey(i)), make(waiter, 1), ring.Partition(i%s.partitions)
		if size == 0 {
			s.Purge(p, ring.Hash(key), key, w)
		} else {
			enc := record.Append(nil, key, &record.Record{
				Kind: record.Value, Expiry: s.expires, Value: make([]byte, size),
			})
			s.Put(p, ring.Hash(key), key, enc, freeing{w, s.frees})
		}
		if err := <-w; err != nil {
			s.t.Fatal(err)
		}
	}
}

// inFiles reads the keys in a range, and counts those whose values are in blob files.
func (s spreadStore) inFiles(from, to int) (n int) {
	flushed(s.t, s.Store)
	for i := from; i < to; i++ {
		key, p := []byte(numberedKey(i)), ring.Partition(i%s.partitions)
		if _, found, err := s.GetInBulk(nil, p, ring.Hash(key), key); err != nil || !found {
			s.t.Fatalf("%s: found %v: %v", key, found, err)
		}
		if s.blobs.holds(appendTableKey(nil, p, key)) {
			n++
		}
	}
	return n
}

func TestMediumRecordsGoToFilesOnlyInLongRuns(t *testing.T) {
	const keys = 200
	for _, c := range []struct{ partitions, size, want int }{
		{4, 2000, keys}, {100, 2000, 0}, {100, 5000, keys}, {1, 400, 0},
	} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			withSpreadStore(t, 0, c.partitions, func(s spreadStore) {
				s.write(0, keys, c.size)
				if n := s.inFiles(0, keys); n != c.want {
					t.Errorf("%d records are in files", n)
				}
			})
		})
	}
}

func TestBatchDoublesToMakeRunsLongEnough(t *testing.T) {
	const overlay, keys = 1 << 20, 2000 // a usual batch leaves 16 KiB for each of 16 partitions
	withSpreadStore(t, overlay, 16, func(s spreadStore) {
		s.write(0, keys, 2000)
		if n := s.inFiles(0, keys); n < keys*3/4 {
			t.Errorf("%d of %d records are in files", n, keys)
		}
	})
}

// Small blob files must not make each minute's overwrites and deletions a batch that is too small for the files.
func TestSlowWritesFillTheirBatch(t *testing.T) {
	const keys, each = 400, 40
	withSpreadStore(t, 0, 8, func(s spreadStore) {
		s.write(keys, keys+1, 5000)
		flushed(t, s.Store)
		for from := 0; from < keys; from += each {
			s.frees = 0
			s.write(from, from+each/2, 2000)
			s.write(2*keys, 2*keys+each, 2000)
			s.frees = 2000
			s.write(from+each/2, from+each, 2000)
			s.write(2*keys, 2*keys+each, 10)
			time.Sleep(collectIdle)
		}
		if n := s.inFiles(0, keys); n != keys {
			t.Errorf("%d of %d records are in files", n, keys)
		}
	})
}

func TestCollectorReturnsScatteredRecordsToTheTable(t *testing.T) {
	const keys = 400
	for kept, want := range map[int]int{8: 0, 100: 100} {
		withSpreadStore(t, 0, 4, func(s spreadStore) {
			s.write(0, keys, 2000)
			before := s.inFiles(0, keys)
			s.write(kept, keys, 0)
			time.Sleep(3 * collectIdle)
			if n := s.inFiles(0, kept); before != keys || n != want || s.Stats().BlobGarbage != 0 {
				t.Errorf("%d records were in files, and %d of %d still are: %+v", before, n, kept, s.Stats())
			}
		})
	}
}

// The collector leaves records that are being purged, but not for ever, and no others.
func TestCollectorLeavesExpiringRecordsToThePurge(t *testing.T) {
	const keys, kept = 400, 100
	for _, c := range []struct {
		ttl, after time.Duration
		size       int // of what replaces the other records
		moved      bool
	}{
		{time.Second, 3 * collectIdle, 0, false}, {time.Second, 2 * purgeWait, 0, true},
		{time.Hour, 3 * collectIdle, 0, true}, {0, 3 * collectIdle, 0, true}, {time.Second, 3 * collectIdle, 10, true},
	} {
		withSpreadStore(t, 0, 4, func(s spreadStore) {
			if c.ttl > 0 {
				s.expires = uint32(time.Now().Add(c.ttl).Unix())
			}
			s.write(0, keys, 2000)
			flushed(t, s.Store)
			s.frees = 2000
			s.write(kept, keys, c.size)
			time.Sleep(c.after)
			if moved := s.Stats().BlobMoved; moved > 0 != c.moved {
				t.Errorf("%+v: %d bytes were moved", c, moved)
			}
		})
	}
}
