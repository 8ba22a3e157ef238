package store

import (
	"fmt"
	"testing"

	"kai/node/internal/base/ring"
	"kai/node/internal/test/memstore"
	"kai/node/record"
)

// Scans of a chunk that grows see each entry once, whether its directory has it yet or not.
func TestScanWhileAChunkGrows(t *testing.T) {
	grow := func(o *Options) { o.OverlayBytes, o.chunkBytes = 8<<20, 256<<10 }
	bubble(t, grow, func(t *testing.T, s *Store, _ *memstore.Disk, _ *memstore.Table) {
		newest := map[string]uint64{}
		for n := uint64(1); n <= 60; n++ {
			for i := range 40 {
				key := fmt.Sprint("key-", (int(n)*7+i*i)%300)
				put(t, s, key, n, 100)
				newest[key] = n
			}
			if n%9 == 0 {
				key := fmt.Sprint("key-", n)
				purge(t, s, key)
				delete(newest, key)
			}
			seen := 0
			for p := range ring.Partition(testPartitions) {
				err := s.Scan(p, nil, func(key, enc []byte) error {
					seen++
					if got := uint64(record.PeekVersion(enc)); got != newest[string(key)] {
						t.Errorf("round %d: %s is at %d, want %d", n, key, got, newest[string(key)])
					}
					return nil
				})
				if err != nil {
					t.Fatal(err)
				}
			}
			if seen != len(newest) {
				t.Fatalf("round %d: %d records seen, %d are there", n, seen, len(newest))
			}
		}
		grown := false
		for _, c := range s.live {
			d := c.dir.Load()
			grown = grown || d != nil && len(d.places) > 0 && !c.finished
		}
		if !grown {
			t.Error("no chunk that grows had a directory: the test shows nothing")
		}
	})
}

// What a scan tells is what was there when it told its first record, however much is written, and applied to the table, meanwhile: a replica adds what is written later to the sums
// that it finds.
func TestScanIsOfOneMoment(t *testing.T) {
	for name, table := range map[string]Table{"mem": memstore.NewTable(), "badger": nil} {
		t.Run(name, func(t *testing.T) {
			s, _ := running(t, small(Options{Dir: t.TempDir(), Table: table, Disk: emptyDisk()}))
			var keys []string
			for i := 0; len(keys) < 40; i++ {
				if key := fmt.Sprint("key-", i); p0(key) {
					keys = append(keys, key)
				}
			}
			write := func(keys []string, n uint64) {
				for _, key := range keys {
					put(t, s, key, n, 1000)
				}
			}
			write(keys[:30], 1)
			applied := s.Stats().Applied
			seen := 0
			err := s.Scan(0, nil, func(key, enc []byte) error {
				if seen++; seen == 1 {
					for n := uint64(2); s.Stats().Applied < applied+100; n++ {
						write(keys, n)
					}
					purge(t, s, keys[1])
				}
				if got := record.PeekVersion(enc); got != 1 {
					t.Errorf("%s is at %d", key, got)
				}
				return nil
			})
			if err != nil || seen != 30 {
				t.Errorf("%d records, %v", seen, err)
			}
		})
	}
}

// p0 reports whether key is of partition 0.
func p0(key string) bool {
	p, _ := place([]byte(key))
	return p == 0
}
