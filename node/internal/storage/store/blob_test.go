package store

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/test/memstore"
	"kai/node/internal/test/testwait"
	"kai/node/record"
)

const large = 900 // padding that makes a record large withBlobs

// withBlobs sends records of 200 bytes and more to blob files, and turns the cache off.
func withBlobs(o *Options) { o.BlobBytes, o.CacheBytes = 200, 0 }

func blobOptions(dir string) Options {
	o := small(Options{Dir: dir})
	withBlobs(&o)
	return o
}

func numberedKey(i int) string { return fmt.Sprint("key-", i) }

func putLarge(t *testing.T, s *Store, keys int, n uint64) {
	t.Helper()
	for i := range keys {
		put(t, s, numberedKey(i), n, large)
	}
}

// flushed waits until the table has all writes.
func flushed(t *testing.T, s *Store) {
	t.Helper()
	s.flush()
	testwait.Until(t, "the overlay is applied", func() bool { return !s.hurried() })
}

func blobNames(t *testing.T, dir string) []string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, "blobs", "*"))
	if err != nil {
		t.Fatal(err)
	}
	return names
}

func TestLaterTableFormatIsRefused(t *testing.T) {
	table := memstore.NewTable()
	row := Row{Key: []byte(stateKey), Value: checksumMeta(stateKey, []byte(`{"known":5}`))}
	if err := table.Apply([]Row{row}); err != nil {
		t.Fatal(err)
	}
	_, err := openStore(small(Options{Disk: emptyDisk(), Table: table}))
	if err == nil || !strings.Contains(err.Error(), "format 5") {
		t.Fatal(err)
	}
}

func TestScansReadOnlyTheBlobsTheyNeed(t *testing.T) {
	bubble(t, withBlobs, func(t *testing.T, s *Store, disk *memstore.Disk, _ *memstore.Table) {
		putLarge(t, s, 100, 1)
		put(t, s, "small", 1, 0)
		flushed(t, s)
		records := 0
		for p := range ring.Partition(testPartitions) {
			whole := map[string]string{}
			if err := s.Scan(p, nil, func(key, enc []byte) error {
				whole[string(key)] = string(enc)
				return record.Check(key, enc)
			}); err != nil {
				t.Fatal(err)
			}
			disk.SetFaults(memstore.DiskFaults{Read: errors.New("unreadable")})
			err := s.ScanHeads(p, nil, func(key, head []byte, omitted int) error {
				records++
				enc := whole[string(key)]
				if enc[:len(enc)-omitted] != string(head) ||
					int(record.Holds(key, head))+omitted != int(record.Holds(key, []byte(enc))) {
					t.Errorf("%s: a head of %d bytes and %d omitted, for %d", key, len(head), omitted, len(enc))
				}
				return nil
			})
			isSmall := func(key, _ []byte) bool { return string(key) == "small" }
			if err := errors.Join(err, s.ScanWhere(p, nil, isSmall, record.Check)); err != nil {
				t.Fatal(err)
			}
			if _, ok := errors.AsType[*record.Damaged](s.Scan(p, nil, record.Check)); !ok && len(whole) > 1 {
				t.Errorf("partition %d: the unreadable record is not named", p)
			}
			disk.SetFaults(memstore.DiskFaults{})
		}
		if records != 101 {
			t.Errorf("%d records", records)
		}
	})
}

func TestBlobSpaceIsReclaimed(t *testing.T) {
	const keys = 300
	for name, remove := range map[string]func(t *testing.T, s *Store, key string){
		"purged": func(t *testing.T, s *Store, key string) { purge(t, s, key) },
		"shrunk": func(t *testing.T, s *Store, key string) { put(t, s, key, 2, 0) },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, withBlobs, func(t *testing.T, s *Store, _ *memstore.Disk, _ *memstore.Table) {
				putLarge(t, s, keys, 1)
				flushed(t, s)
				before := s.Stats().BlobBytes
				for i := range keys {
					if i%3 != 0 {
						remove(t, s, numberedKey(i))
					}
				}
				time.Sleep(3 * collectIdle) // no write pushes these out of the overlay
				if st := s.Stats(); before < keys*large || st.BlobBytes > before/2 || st.BlobMoved == 0 {
					t.Errorf("%d bytes before, %d after, %d moved", before, st.BlobBytes, st.BlobMoved)
				}
				for i := 0; i < keys; i += 3 {
					if got(t, s, numberedKey(i)) != 1 {
						t.Fatalf("%s is lost", numberedKey(i))
					}
					remove(t, s, numberedKey(i))
				}
				time.Sleep(3 * collectIdle)
				if st := s.Stats(); st.BlobBytes != 0 {
					t.Errorf("%d bytes are left", st.BlobBytes)
				}
			})
		})
	}
}

// Uniform overwrites spread garbage evenly, which is the collector's worst case.
func TestOverwritesKeepSpaceAndCopiesBounded(t *testing.T) {
	const keys = 1000
	bubble(t, withBlobs, func(t *testing.T, s *Store, _ *memstore.Disk, _ *memstore.Table) {
		rng := rand.New(rand.NewPCG(1, 2))
		for n := range uint64(8 * keys) {
			put(t, s, numberedKey(rng.IntN(keys)), n+1, large)
			synctest.Wait()
		}
		st, stored := s.Stats(), s.blobs.stored.Load()
		t.Logf("%d bytes stored, %d moved, %d kept, %d garbage", stored, st.BlobMoved, st.BlobBytes, st.BlobGarbage)
		if st.BlobMoved > stored/2 || st.BlobGarbage > st.BlobBytes/3*2 {
			t.Fail()
		}
	})
}

// A fifth of each file is garbage, which is worth collecting only on a full disk.
func TestFullDiskCollectsBlobs(t *testing.T) {
	const keys, reserve = 1000, 256 << 10
	change := func(o *Options) {
		withBlobs(o)
		o.ReserveBytes, o.MemTableBytes = reserve, 4<<10
	}
	bubble(t, change, func(t *testing.T, s *Store, disk *memstore.Disk, _ *memstore.Table) {
		putLarge(t, s, keys, 1)
		flushed(t, s)
		disk.SetFree(reserve - 1)
		time.Sleep(2 * diskCheckEvery)
		if err := tryPut(s, "new", 1, large); !errors.Is(err, ErrFull) {
			t.Fatal(err)
		}
		for i := 0; i < keys; i += 5 {
			purge(t, s, numberedKey(i))
		}
		time.Sleep(3 * collectEvery)
		put(t, s, "new", 1, large)
		for i := range keys {
			if have := got(t, s, numberedKey(i)); (have == 0) != (i%5 == 0) {
				t.Fatalf("%s is %d", numberedKey(i), have)
			}
		}
	})
}

func TestBlobDamageIsFound(t *testing.T) {
	original := t.TempDir()
	s, stop := running(t, blobOptions(original))
	putLarge(t, s, 20, 1)
	stop()
	flip := func(at int) func(string, []byte) error {
		return func(name string, b []byte) error {
			b[at] ^= 1
			return os.WriteFile(name, b, 0o600)
		}
	}
	for name, c := range map[string]struct {
		damage         func(name string, content []byte) error
		corruptRecords int
	}{
		"value":   {damage: flip(500), corruptRecords: 1},
		"framing": {damage: flip(5)},
		"removed": {damage: func(name string, _ []byte) error { return os.Remove(name) }, corruptRecords: 20},
		"truncated": {
			damage: func(name string, _ []byte) error { return os.Truncate(name, 100) }, corruptRecords: 20,
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := copyDir(t, original)
			file := blobNames(t, dir)[0]
			content, err := os.ReadFile(file)
			if err := errors.Join(err, c.damage(file, content)); err != nil {
				t.Fatal(err)
			}
			opts := blobOptions(dir)
			opts.VerifyEvery = time.Millisecond
			s, err := openStore(opts)
			if err != nil {
				t.Fatal(err)
			}
			corrupt := 0
			for i := range 20 {
				key := []byte(numberedKey(i))
				p, hash := place(key)
				if enc, _, err := s.Get(nil, p, hash, key); errors.Is(err, record.ErrCorrupt) {
					corrupt++
				} else if !bytes.Equal(enc, counted(key, 1, large)) {
					t.Errorf("%s: %d bytes, %v", key, len(enc), err)
				}
			}
			if corrupt != c.corruptRecords {
				t.Errorf("%d records are corrupt", corrupt)
			}
			reports := watchDamage(s)
			begun(t, s)
			testwait.Until(t, "the records are reported, or the file is replaced", func() bool {
				return corrupt > 0 && reports.Load() > 0 || corrupt == 0 && !slices.Contains(blobNames(t, dir), file)
			})
			if err := s.Failure(); err != nil {
				t.Errorf("the store has failed: %v", err)
			}
		})
	}
}

// The collector cannot list the entries after a damaged one, so it must find them in the table.
func TestCollectorKeepsRecordsBehindADamagedEntry(t *testing.T) {
	bubble(t, withBlobs, func(t *testing.T, s *Store, disk *memstore.Disk, _ *memstore.Table) {
		putLarge(t, s, 20, 1)
		flushed(t, s)
		if err := disk.Corrupt(blobName(1), func(data []byte) { data[5] ^= 1 }); err != nil {
			t.Fatal(err)
		}
		putLarge(t, s, 18, 2)
		time.Sleep(3 * collectIdle)
		if s.blobs.file(1) != nil || got(t, s, numberedKey(18)) != 1 || got(t, s, numberedKey(19)) != 1 {
			t.Error("the collector did not come to the file, or lost a record")
		}
	})
}

// A repair may replace the damaged record while the collector is still at work on its file.
func TestBlobFileThatChangesDuringItsCollectionIsTriedAgain(t *testing.T) {
	bubble(t, withBlobs, func(t *testing.T, s *Store, _ *memstore.Disk, _ *memstore.Table) {
		putLarge(t, s, 10, 1)
		flushed(t, s)
		file := s.blobs.all()[0]
		failed := &victim{blobFile: file, expected: file.changes, err: record.ErrCorrupt}
		putLarge(t, s, 1, 2)
		flushed(t, s)
		synctest.Wait()
		(&collector{s: s}).retire([]*victim{failed})
		if file.stuck {
			t.Error("the file waits for a change that has already happened")
		}
	})
}
