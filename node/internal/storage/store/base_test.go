package store

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/test/memstore"
	"kai/node/record"
)

func baseFiles(t *testing.T, dir string) []string {
	names, err := filepath.Glob(filepath.Join(dir, "base", "*.base"))
	if err != nil {
		t.Fatal(err)
	}
	return names
}

func TestBaseFilesOnDisk(t *testing.T) {
	opts := withBases(Options{Dir: t.TempDir()})
	s, stop := running(t, opts)
	want := allKeys(1)
	if err := errors.Join(attach(s, want), write(s, numberedKey(0), 0), write(s, numberedKey(1), 2)); err != nil {
		t.Fatal(err)
	}
	delete(want, numberedKey(0))
	want[numberedKey(1)] = 2
	stop()

	s, _ = running(t, opts)
	if err := holds(s, want); err != nil {
		t.Fatal(err)
	}
	before := s.Stats().Purges
	if err := errors.Join(drop(s), holds(s, map[string]uint64{})); err != nil {
		t.Fatal(err)
	}
	if purges := s.Stats().Purges - before; purges != 0 || len(baseFiles(t, opts.Dir)) > 0 {
		t.Errorf("the drop logged %d purges, and left %v", purges, baseFiles(t, opts.Dir))
	}
}

func TestSmallPartitionGetsNoBaseFile(t *testing.T) {
	opts := withBases(Options{Disk: emptyDisk(), Table: memstore.NewTable()})
	opts.Bases.MinBytes = 100
	s, _ := running(t, opts)
	if s.Receive(t.Context(), basePartition, 99) != nil {
		t.Error("files are received for a small partition")
	}
	if s.Receive(t.Context(), basePartition, 100) == nil {
		t.Error("no files are received for a partition of the least size")
	}
}

func TestDamagedBaseFileMarksItsPartition(t *testing.T) {
	for name, damage := range map[string]func(name string) error{
		"removed": os.Remove,
		"flipped": func(name string) error {
			f, err := os.OpenFile(name, os.O_WRONLY, 0)
			if err == nil {
				_, err = f.WriteAt([]byte("damage"), 10)
			}
			return errors.Join(err, f.Close())
		},
	} {
		t.Run(name, func(t *testing.T) {
			opts := withBases(Options{Dir: t.TempDir()})
			opts.VerifyEvery = 20 * time.Millisecond
			s, stop := running(t, opts)
			watchDamage(s)
			if err := attach(s, allKeys(1)); err != nil {
				t.Fatal(err)
			}
			if err := damage(baseFiles(t, opts.Dir)[0]); err != nil {
				t.Fatal(err)
			}
			if _, err := listed(s); !errors.Is(err, record.ErrCorrupt) {
				t.Errorf("a scan returns %v", err)
			}
			if !s.HasLost(basePartition) || s.Failure() != nil {
				t.Errorf("the partition is not marked, or the store has failed: %v", s.Failure())
			}
			stop()
			opts.VerifyEvery = 0
			if s, _ = running(t, opts); watchDamage(s).Load() == 0 {
				t.Error("the next start reports no damage")
			}
		})
	}
}

func TestBaseFilesLeaveTheReserve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := memstore.NewDisk(memstore.DiskOptions{Capacity: 400 << 10})
		opts := withBases(Options{Disk: disk, Table: memstore.NewTable()})
		opts.ReserveBytes = 256 << 10
		s, _ := running(t, opts)
		synctest.Wait()
		before, _ := s.Room()
		records := map[string]uint64{}
		for i := range 2000 {
			records[numberedKey(i)] = 1
		}
		if err := attach(s, records); !errors.Is(err, ErrFull) {
			t.Fatalf("attaching more than fits returns %v", err)
		}
		if after, _ := s.Room(); after != before || s.Stats().BaseWritten > before {
			t.Errorf("room went from %d to %d, and %d bytes were written", before, after, s.Stats().BaseWritten)
		}
	})
}

func TestSupersededBaseFileIsReclaimed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, table, _ := oneFile(t)
		want := allKeys(1)
		change := func(from, to int) {
			for i := from; i < to; i++ {
				n := uint64(2 * (i % 2))
				if want[numberedKey(i)] = n; n == 0 {
					delete(want, numberedKey(i))
				}
				if err := write(s, numberedKey(i), n); err != nil {
					t.Fatal(err)
				}
			}
			settle(s)
		}
		change(0, baseKeys/2)
		if st := s.Stats(); st.BaseDissolved > 0 || st.BaseGarbage < st.BaseBytes*2/5 {
			t.Fatalf("with half of %d bytes superseded: %d are garbage, %d dissolved",
				st.BaseBytes, st.BaseGarbage, st.BaseDissolved)
		}
		change(baseKeys/2, baseKeys-2)
		rows := 0
		from, to := tableRange(basePartition, nil)
		err := table.Scan(from, to, func(_, _ []byte) error { rows++; return nil })
		if err = errors.Join(err, holds(s, want)); err != nil || s.Stats().BaseBytes > 0 || rows != len(want) {
			t.Errorf("%d bytes of files and %d rows are left for %d keys: %v",
				s.Stats().BaseBytes, rows, len(want), err)
		}
	})
}

func TestNeedlessMarkersAreRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, table, _ := oneFile(t)
		key := ""
		for i := 0; key == ""; i++ {
			if marker, _ := s.markerFor(basePartition, fmt.Append(nil, "key-1/", i)); marker != nil {
				key = fmt.Sprint("key-1/", i) // the filter is wrong about it
			}
		}
		if err := errors.Join(write(s, key, 1), write(s, key, 0)); err != nil {
			t.Fatal(err)
		}
		settle(s)
		if err := holds(s, allKeys(1)); err != nil {
			t.Fatal(err)
		}
		settle(s)
		if _, found, _ := table.Get(nil, appendTableKey(nil, basePartition, []byte(key))); found {
			t.Error("the marker is still there after a scan")
		}
	})
}

// A load would start again if one of its attachments met a moment in which the log takes nothing.
func TestAttachWaitsForABusyLog(t *testing.T) {
	change := func(o *Options) { *o = withBases(*o) }
	bubble(t, change, func(t *testing.T, s *Store, disk *memstore.Disk, _ *memstore.Table) {
		w, key := s.Receive(t.Context(), basePartition, 1), []byte("moved")
		defer w.Close()
		if err := w.Add(key, counted(key, 1, 20)); err != nil {
			t.Fatal(err)
		}
		files, err := w.Finish()
		if err != nil {
			t.Fatal(err)
		}
		defer files.Release()
		disk.SetFaults(memstore.DiskFaults{Create: syscall.EMFILE})
		for n, refused := uint64(1), 0; refused < 2; n++ { // a single refusal may precede a spare segment
			if !errors.Is(tryPut(s, "k", n, 0), ErrBusy) {
				refused = 0
				continue
			}
			refused++
			time.Sleep(time.Minute)
		}
		if err := s.Attach(basePartition, files); !errors.Is(err, ErrBusy) {
			t.Fatalf("on a log that stays busy: %v", err)
		}
		time.AfterFunc(time.Second, func() { disk.SetFaults(memstore.DiskFaults{}) })
		if err := s.Attach(basePartition, files); err != nil {
			t.Fatalf("on a log that is busy for a second: %v", err)
		}
		if n, err := read(s, "moved"); n != 1 || err != nil {
			t.Errorf("got %d (%v)", n, err)
		}
	})
}
