package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/test/memstore"
	"kai/node/record"
)

// bubble runs a store on a simulated disk in virtual time.
func bubble(t *testing.T, change func(*Options), test func(t *testing.T, s *Store, disk *memstore.Disk, table *memstore.Table)) {
	synctest.Test(t, func(t *testing.T) {
		disk, table := emptyDisk(), memstore.NewTable()
		opts := small(Options{Disk: disk, Table: table, CacheBytes: 1 << 20})
		if change != nil {
			change(&opts)
		}
		s, stop := running(t, opts)
		synctest.Wait()
		test(t, s, disk, table)
		stop()
	})
}

func TestFailedDeviceFailsAllLaterWrites(t *testing.T) {
	eio := syscall.EIO
	for name, faults := range map[string]memstore.DiskFaults{"sync": {Sync: eio}, "write": {Write: eio}} {
		t.Run(name, func(t *testing.T) {
			bubble(t, nil, func(t *testing.T, s *Store, disk *memstore.Disk, _ *memstore.Table) {
				put(t, s, "before", 1, 0)
				disk.SetFaults(faults)
				if err := tryPut(s, "during", 2, 0); !errors.Is(err, ErrFailed) || !errors.Is(err, eio) {
					t.Fatalf("during: %v", err)
				}
				disk.SetFaults(memstore.DiskFaults{})
				time.Sleep(time.Minute) // by now, Run has returned
				if err := tryPut(s, "after", 3, 0); !errors.Is(err, ErrFailed) {
					t.Fatalf("after: %v", err)
				}
				if got(t, s, "before") != 1 || got(t, s, "during") != 0 || !s.Stats().Failed {
					t.Fatal("reads must go on, with what was committed")
				}
			})
		})
	}
}

// A disk that hangs fails nothing, and ends no sync: what is waited for tells of it.
func TestHangingDiskIsTold(t *testing.T) {
	for _, interval := range []bool{false, true} {
		var log bytes.Buffer
		var hang atomic.Int64
		change := func(o *Options) {
			o.Interval = interval
			o.Disk = memstore.NewDisk(memstore.DiskOptions{SyncLatency: func() time.Duration { return time.Duration(hang.Load()) }})
			o.Logger = slog.New(slog.NewTextHandler(&log, nil))
		}
		bubble(t, change, func(t *testing.T, s *Store, _ *memstore.Disk, _ *memstore.Table) {
			put(t, s, "before", 1, 0)
			time.Sleep(time.Minute)
			if w := s.Stats().Waiting; w != 0 {
				t.Errorf("at rest: %v", w)
			}
			hang.Store(int64(time.Minute))
			go func() { _ = tryPut(s, "during", 2, 0) }()
			time.Sleep(30 * time.Second)
			if w := s.Stats().Waiting; w < 25*time.Second || w > 30*time.Second {
				t.Errorf("while it hangs: %v", w)
			}
			hang.Store(0)
			time.Sleep(time.Minute)
			if w := s.Stats().Waiting; w != 0 {
				t.Errorf("afterwards: %v", w)
			}
		})
		if said := log.String(); strings.Count(said, "store_disk_hangs") != 1 || strings.Count(said, "store_disk_answers_again") != 1 {
			t.Errorf("interval %t: the log:\n%s", interval, said)
		}
	}
}

// stuckDisk opens no file while it is stuck.
type stuckDisk struct {
	*memstore.Disk
	stuck atomic.Bool
	freed chan struct{}
}

func (d *stuckDisk) Open(name string) (File, error) {
	if d.stuck.Load() {
		<-d.freed
	}
	return d.Disk.Open(name)
}

// So it is told when the store waits for the disk in other ways, too: to make a segment, or to look for one.
func TestHangingDiskIsToldBesideIt(t *testing.T) {
	var log bytes.Buffer
	synctest.Test(t, func(t *testing.T) {
		var hang atomic.Int64
		disk := &stuckDisk{Disk: memstore.NewDisk(memstore.DiskOptions{SyncLatency: func() time.Duration { return time.Duration(hang.Load()) }}), freed: make(chan struct{})}
		s, stop := running(t, small(Options{Disk: disk, Table: memstore.NewTable(), Logger: slog.New(slog.NewTextHandler(&log, nil))}))
		put(t, s, "before", 1, 0)
		disk.stuck.Store(true)
		time.Sleep(3 * time.Second)
		hang.Store(int64(time.Minute))
		put(t, s, "during", 2, 0)
		hang.Store(0)
		time.Sleep(3 * time.Second)
		disk.stuck.Store(false)
		close(disk.freed)
		stop()
	})
	if said := log.String(); strings.Count(said, "store_disk_hangs") != 1 || strings.Count(said, "store_disk_answers_again") != 1 {
		t.Errorf("the log:\n%s", said)
	}
}

// While a disk hangs that the store looks at, it still tells how it is.
func TestHangingDiskKeepsNoStats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := &stuckDisk{Disk: emptyDisk(), freed: make(chan struct{})}
		s, stop := running(t, small(Options{Disk: disk, Table: memstore.NewTable(), CacheBytes: 1 << 20}))
		put(t, s, "before", 1, 0)
		disk.stuck.Store(true)
		time.Sleep(time.Minute)
		if s.segments.mu.TryLock() {
			s.segments.mu.Unlock()
		} else {
			t.Error("Stats waits for the disk")
		}
		disk.stuck.Store(false)
		close(disk.freed)
		stop()
	})
}

func TestFailedTableFailsAllLaterWrites(t *testing.T) {
	bubble(t, nil, func(t *testing.T, s *Store, _ *memstore.Disk, table *memstore.Table) {
		table.SetError(syscall.EIO)
		var err error
		for i := 0; i < 1000 && !errors.Is(err, ErrFailed); i++ {
			err = tryPut(s, "key", uint64(i+1), 900)
			synctest.Wait()
		}
		if !errors.Is(err, ErrFailed) {
			t.Fatalf("last: %v", err)
		}
	})
}

func TestIntervalSyncFailure(t *testing.T) {
	bubble(t, func(o *Options) { o.Interval = true }, func(t *testing.T, s *Store, disk *memstore.Disk, _ *memstore.Table) {
		disk.SetFaults(memstore.DiskFaults{Sync: syscall.EIO})
		put(t, s, "key", 1, 0) // acknowledged before the sync
		if s.Failure() != nil {
			t.Fatal("failed before the sync")
		}
		<-s.Failed() // without another write
		if err := tryPut(s, "key", 2, 0); !errors.Is(err, ErrFailed) {
			t.Fatalf("after the sync: %v", err)
		}
	})
}

func TestFullDiskRefusesRecordsUntilThereIsSpace(t *testing.T) {
	grow := func(o *Options) {
		o.ReserveBytes = 64 << 10
		o.Disk.(*memstore.Disk).SetCapacity(200 << 10)
	}
	bubble(t, grow, func(t *testing.T, s *Store, disk *memstore.Disk, _ *memstore.Table) {
		put(t, s, "key", 1, 0)
		disk.SetCapacity(60 << 10)
		time.Sleep(2 * time.Second)
		if err := tryPut(s, "key", 2, 0); !errors.Is(err, ErrFull) {
			t.Fatalf("full: %v", err)
		}
		w := make(waiter, 1)
		s.PutMeta("fence", []byte("x"), w)
		if err := <-w; err != nil {
			t.Fatalf("meta when full: %v", err)
		}
		if err := tryPut(s, strings.Repeat("k", record.MaxInternalKey), 1, 0); err != nil { // else no node could join, and take what fills the disk
			t.Fatalf("a decision when full: %v", err)
		}
		if got(t, s, "key") != 1 {
			t.Fatal("a refused write did something")
		}
		disk.SetCapacity(200 << 10)
		time.Sleep(2 * time.Second)
		put(t, s, "key", 3, 0)
	})
}

func TestNoSpaceForASegment(t *testing.T) {
	noReuse := func(o *Options) { o.OverlayBytes = 1 << 20 }
	bubble(t, noReuse, func(t *testing.T, s *Store, disk *memstore.Disk, _ *memstore.Table) {
		disk.SetFaults(memstore.DiskFaults{Create: syscall.ENOSPC})
		disk.SetCapacity(1)
		var err error
		for i := 0; i < 1000 && err == nil; i++ {
			err = tryPut(s, "key", uint64(i+1), 3000)
		}
		time.Sleep(5 * time.Second)
		if err = tryPut(s, "key", 5000, 3000); !errors.Is(err, ErrFull) {
			t.Fatalf("no segment: %v", err)
		}
		disk.SetFaults(memstore.DiskFaults{})
		disk.SetCapacity(0)
		time.Sleep(5 * time.Second)
		put(t, s, "key", 5001, 3000)
	})
}

// What keeps the next segment from being made is told once, however many writes are refused for it. A quota is none of what the disk calls free.
func TestNoSegmentIsToldOnce(t *testing.T) {
	for cause, want := range map[error]error{syscall.EDQUOT: ErrFull, syscall.EMFILE: ErrBusy} {
		var log bytes.Buffer
		change := func(o *Options) { o.OverlayBytes, o.Logger = 1<<20, slog.New(slog.NewTextHandler(&log, nil)) }
		bubble(t, change, func(t *testing.T, s *Store, disk *memstore.Disk, _ *memstore.Table) {
			disk.SetFaults(memstore.DiskFaults{Create: cause})
			var err error
			for i := range 5000 {
				err = tryPut(s, "key", uint64(i+1), 3000)
				time.Sleep(time.Millisecond)
			}
			if !errors.Is(err, want) {
				t.Errorf("%v: %v", cause, err)
			}
			disk.SetFaults(memstore.DiskFaults{})
			time.Sleep(5 * time.Second)
			put(t, s, "key", 5001, 3000)
		})
		if n := strings.Count(log.String(), "\n"); n < 1 || n > 2 {
			t.Errorf("%v: %d lines in the log: %.1000s", cause, n, log.String())
		}
	}
}

// Every write is answered once, whatever becomes of it.
func TestQueueIsBounded(t *testing.T) {
	opts := small(Options{Disk: emptyDisk(), Table: memstore.NewTable()})
	s, err := openStore(opts)
	if err != nil {
		t.Fatal(err)
	}
	answers := make(waiter, 10000)
	var staged int
	for staged = 0; len(answers) == 0; staged++ {
		s.Put(1, uint64(staged), []byte("key"), counted([]byte("key"), 1, 100), answers)
	}
	if err := <-answers; !errors.Is(err, ErrBusy) {
		t.Fatalf("full queue: %v", err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if len(answers) != staged-1 {
		t.Fatalf("%d answers to %d writes", len(answers), staged-1)
	}
	for range staged - 1 {
		if err := <-answers; !errors.Is(err, ErrClosed) {
			t.Fatalf("closed: %v", err)
		}
	}
	s.Put(1, 1, []byte("key"), nil, answers)
	if err := <-answers; !errors.Is(err, ErrClosed) {
		t.Fatalf("after close: %v", err)
	}
}

// A value that is larger than the queue is taken though another write waits in it; the next one is not.
func TestQueueTakesLargeValue(t *testing.T) {
	opts := small(Options{Disk: emptyDisk(), Table: memstore.NewTable()})
	opts.QueueBytes, opts.MaxRecordBytes, opts.SegmentBytes = 64<<10, 1<<20, 4<<20
	s, err := openStore(opts)
	if err != nil {
		t.Fatal(err)
	}
	answers := make(waiter, 3)
	for i, size := range []int{100, 100 << 10, 100} {
		s.Put(1, uint64(i), []byte("key"), counted([]byte("key"), 1, size), answers)
		if refused := len(answers) > 0; refused != (i == 2) {
			t.Errorf("write %d is refused: %t", i+1, refused)
		}
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestTooLarge(t *testing.T) {
	bubble(t, nil, func(t *testing.T, s *Store, _ *memstore.Disk, _ *memstore.Table) {
		if err := tryPut(s, "key", 1, 4<<10); !errors.Is(err, ErrTooLarge) {
			t.Errorf("record: %v", err)
		}
		if err := tryPut(s, strings.Repeat("k", record.MaxInternalKey+1), 1, 0); !errors.Is(err, ErrTooLarge) {
			t.Errorf("key: %v", err)
		}
		// The largest of all, many times: it must fit wherever the log stands.
		key := strings.Repeat("k", record.MaxInternalKey)
		for i := range 40 {
			put(t, s, key, uint64(i+1), 4<<10-len(counted(nil, 10, 0)))
			put(t, s, "small", uint64(i+1), i*3)
		}
	})
}

func TestAbortTellsNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := memstore.NewDisk(memstore.DiskOptions{SyncLatency: func() time.Duration { return time.Second }})
		s, err := openStore(small(Options{Disk: disk, Table: memstore.NewTable()}))
		if err != nil {
			t.Fatal(err)
		}
		ran := make(chan error, 1)
		go func() { ran <- s.Run(context.Background()) }()
		answers := make(waiter, 2)
		s.Put(0, 1, []byte("a"), counted([]byte("a"), 1, 0), answers)
		time.Sleep(time.Millisecond) // it is being synced
		s.Put(0, 2, []byte("b"), counted([]byte("b"), 2, 0), answers)
		s.Abort()
		if err := <-ran; err != nil {
			t.Fatal(err)
		}
		if err := s.Close(); err != nil || len(answers) != 0 {
			t.Fatalf("close: %v, %d answers", err, len(answers))
		}
	})
}

func TestDamagedRecordIsCorruptNotAbsent(t *testing.T) {
	disk, table := emptyDisk(), memstore.NewTable()
	opts := small(Options{Disk: disk, Table: table, CacheBytes: 1 << 20})
	s, stop := running(t, opts)
	put(t, s, "good", 1, 10)
	put(t, s, "bad", 2, 10)
	w := make(waiter, 1)
	s.PutMeta("bad", []byte("value"), w)
	if err := <-w; err != nil {
		t.Fatal(err)
	}
	stop()
	table.Damage([]byte("bad"))
	s, _ = running(t, opts)
	p, h := place([]byte("bad"))
	for range 2 {
		if _, found, err := s.Get(nil, p, h, []byte("bad")); found || !errors.Is(err, record.ErrCorrupt) {
			t.Fatalf("get: %v, %v", found, err)
		}
		if _, _, known, _ := s.Peek(nil, p, h, []byte("bad")); known {
			t.Fatal("a damaged record got into the cache")
		}
	}
	if _, err := s.Meta("bad"); !errors.Is(err, record.ErrCorrupt) {
		t.Fatalf("meta: %v", err)
	}
	err := s.Scan(p, nil, func(_, _ []byte) error { return nil })
	if damaged := (*record.Damaged)(nil); !errors.Is(err, record.ErrCorrupt) || !errors.As(err, &damaged) || string(damaged.Key) != "bad" {
		t.Fatalf("scan: %v", err)
	}
	if got(t, s, "good") != 1 || s.Stats().Corrupt == 0 {
		t.Fatal("the others must be served, and the damage counted")
	}
	put(t, s, "bad", 3, 10)
	if got(t, s, "bad") != 3 {
		t.Fatal("a damaged record can be written again")
	}
}

// A flipped bit in a table file never changes a record. If one can make a record vanish, which
// Badger does not exclude, Verify finds it.
func TestDamagedTableFile(t *testing.T) {
	opts := small(Options{Dir: t.TempDir()})
	s, stop := running(t, opts)
	for i := range 40 {
		put(t, s, fmt.Sprintf("key-%d", i), uint64(i+1), 30)
	}
	stop()
	files, err := filepath.Glob(filepath.Join(opts.Dir, "table", "*.sst"))
	if err != nil || len(files) == 0 {
		t.Fatalf("table files: %v, %v", files, err)
	}
	whole, err := os.ReadFile(files[0])
	if err != nil {
		t.Fatal(err)
	}
	var noticed int
	for at := 0; at < len(whole); at += len(whole) / 40 {
		bad := append([]byte(nil), whole...)
		bad[at] ^= 0x10
		if err := os.WriteFile(files[0], bad, 0o600); err != nil {
			t.Fatal(err)
		}
		sound := intact(t, opts.Dir)
		if now, err := os.ReadFile(files[0]); !sound || err == nil && bytes.Equal(now, whole) { // the bit was corrected
			noticed++
		}
	}
	if noticed == 0 {
		t.Error("no damage was noticed")
	}
}

// intact reads all of a table; false: an error was reported. Wrong answers end the test.
func intact(t *testing.T, dir string) bool {
	opts := small(Options{Dir: dir})
	if err := withHooks(&opts).fill(); err != nil {
		t.Fatal(err)
	}
	table, err := OpenBadger(opts)
	if err != nil {
		return false
	}
	defer table.Close()
	whole := table.Verify(unpaced) == nil
	for i := range 40 {
		key := fmt.Appendf(nil, "key-%d", i)
		p, _ := place(key)
		enc, found, err := table.Get(nil, appendTableKey(nil, p, key))
		switch {
		case err != nil:
			whole = false
		case !found && whole:
			t.Fatalf("%s has vanished", key)
		case record.Check(key, enc) != nil:
			whole = false
		}
	}
	return whole
}

func TestDirectoryIsLocked(t *testing.T) {
	opts := small(Options{Dir: t.TempDir()})
	_, stop := running(t, opts)
	if _, err := openStore(opts); !errors.Is(err, ErrInUse) {
		t.Fatalf("second open: %v", err)
	}
	stop()
	_, stop = running(t, opts)
	stop()
}

func TestAmnesia(t *testing.T) {
	for _, c := range []struct {
		interval, clean, reboot, want bool
	}{
		{true, false, true, true}, {true, false, false, false}, {true, true, true, false}, {false, false, true, false},
	} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			disk, table := emptyDisk(), memstore.NewTable()
			opts := small(Options{Disk: disk, Table: table, Interval: c.interval, BootID: "a"})
			s, err := openStore(opts)
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithCancel(t.Context())
			ran := make(chan error, 1)
			go func() { ran <- s.Run(ctx) }()
			if !c.clean {
				s.Abort()
			}
			cancel()
			if err := errors.Join(<-ran, s.Close()); err != nil {
				t.Fatal(err)
			}
			if c.reboot {
				opts.BootID = "b"
			}
			// It is reported at each start from then on, even if the setting changes.
			for round := range 3 {
				opts.Interval = round == 0 == c.interval
				s, err := openStore(opts)
				if err != nil {
					t.Fatal(err)
				}
				if s.Amnesia() != c.want || round == 0 && s.CleanStop() != c.clean {
					t.Fatalf("round %d: amnesia %v, clean %v", round, s.Amnesia(), s.CleanStop())
				}
				if err := s.Close(); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

func TestRunReturnsAfterAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := memstore.NewDisk(memstore.DiskOptions{SyncLatency: func() time.Duration { return time.Millisecond }})
		s, err := openStore(small(Options{Disk: disk, Table: memstore.NewTable()}))
		if err != nil {
			t.Fatal(err)
		}
		disk.SetFaults(memstore.DiskFaults{Sync: syscall.EIO})
		const writes = 100
		answers := make(waiter, writes)
		go func() {
			for range writes { // before, during and after
				time.Sleep(50 * time.Microsecond)
				s.Put(0, 1, []byte("a"), counted([]byte("a"), 1, 0), answers)
			}
		}()
		if err := s.Run(t.Context()); !errors.Is(err, ErrFailed) {
			t.Fatalf("run: %v", err)
		}
		for range writes {
			if err := <-answers; !errors.Is(err, ErrFailed) {
				t.Fatalf("write: %v", err)
			}
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

// TestOpenOnFullDisk: who cannot begin its log for lack of room says how much it takes.
func TestOpenOnFullDisk(t *testing.T) {
	disk := emptyDisk()
	disk.SetFaults(memstore.DiskFaults{Create: syscall.ENOSPC})
	_, err := openStore(Options{
		Dir: t.TempDir(), Disk: disk, Table: memstore.NewTable(), SegmentBytes: 32 << 20, ReserveBytes: 512 << 20,
	})
	for _, part := range []string{"no space left on device", "a log segment needs 32 MiB", "more than 512 MiB free"} {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("%q is not in: %v", part, err)
		}
	}
	if !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("what it is has been lost: %v", err)
	}
}

// TestStartOnFullDisk: Badger ends the process when there is no room for what it writes, so a start looks before, and says what is missing.
func TestStartOnFullDisk(t *testing.T) {
	disk, table := emptyDisk(), memstore.NewTable()
	opts := small(Options{Disk: disk, Table: table})
	opts.ReserveBytes = 0
	s, stop := running(t, opts)
	put(t, s, "key", 1, 0)
	stop()
	disk.SetFree(500_000) // there are spare segments
	if _, err := openStore(opts); !errors.Is(err, syscall.ENOSPC) || !strings.Contains(err.Error(), "make room") {
		t.Errorf("on a full disk: %v", err)
	}
	disk.SetCapacity(0)
	s, _ = running(t, opts)
	if n := got(t, s, "key"); n != 1 {
		t.Errorf("afterwards key is %d", n)
	}
}

// TestCloseOnFullDisk: nor is there room for the table file that Badger writes when it is closed. Nothing is lost without it.
func TestCloseOnFullDisk(t *testing.T) {
	disk := emptyDisk()
	opts := small(Options{Dir: t.TempDir(), Disk: disk})
	opts.ReserveBytes = 0
	s, stop := running(t, opts)
	put(t, s, "key", 1, 0)
	disk.SetCapacity(1)
	stop()
	if files, _ := filepath.Glob(filepath.Join(opts.Dir, "table", "*.sst")); len(files) > 0 {
		t.Errorf("it has written %q", files)
	}
	disk.SetCapacity(0)
	opts.Dir = copyDir(t, opts.Dir) // Badger has the other one still
	s, _ = running(t, opts)
	if n := got(t, s, "key"); n != 1 {
		t.Errorf("afterwards key is %d", n)
	}
}

// Whoever removes the directory of a running store, or only its log, ends it: nothing may be acknowledged that no start will find.
func TestLogIsRemoved(t *testing.T) {
	for _, what := range []string{"", "log", "log/*" + segmentSuffix} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			opts := small(Options{Dir: t.TempDir()})
			s, err := openStore(opts)
			if err != nil {
				t.Fatal(err)
			}
			ran := make(chan error, 1)
			go func() { ran <- s.Run(t.Context()) }()
			put(t, s, "before", 1, 0)
			removed, err := filepath.Glob(filepath.Join(opts.Dir, what))
			if err != nil || len(removed) == 0 {
				t.Fatalf("nothing to remove: %v", err)
			}
			for _, name := range removed {
				for err := os.RemoveAll(name); err != nil; err = os.RemoveAll(name) { // the store may make a file meanwhile
					if !errors.Is(err, syscall.ENOTEMPTY) {
						t.Fatal(err)
					}
				}
			}
			if err := <-ran; !errors.Is(err, ErrFailed) || !errors.Is(err, os.ErrNotExist) {
				t.Errorf("run: %v", err)
			}
			if err := tryPut(s, "after", 2, 0); !errors.Is(err, ErrFailed) {
				t.Errorf("after: %v", err)
			}
			err = s.Close()
			if what == "" {
				if err == nil {
					t.Error("closed as if all were well")
				}
				return
			}
			if _, err := openStore(opts); !errors.Is(err, ErrLogCorrupt) {
				t.Errorf("the next start: %v", err)
			}
		})
	}
}

// a table that cannot be written any more fails the store.
func TestFlushRefused(t *testing.T) {
	t.Parallel() // mostly waits for Badger's retries
	opts := small(Options{Dir: t.TempDir()})
	s, err := openStore(opts)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ran := make(chan error, 1)
	go func() { ran <- s.Run(ctx) }()
	put(t, s, "key", 1, 10)
	for i := range 300 {
		_ = os.Mkdir(filepath.Join(opts.Dir, "table", fmt.Sprintf("%06d.sst", i)), 0o700)
	}
	go func() {
		for n := uint64(2); ; n++ {
			if err := tryPut(s, fmt.Sprint("key", n), n, 3000); errors.Is(err, ErrBusy) {
				time.Sleep(time.Millisecond)
			} else if err != nil {
				return
			}
		}
	}()
	select {
	case <-s.Failed():
	case <-time.After(time.Minute):
		t.Errorf("the table takes nothing any more, and the store has not failed: %+v", s.Stats())
	}
	cancel()
	select {
	case err := <-ran:
		t.Log("run: ", err)
	case <-time.After(10 * time.Second):
		t.Errorf("Run does not return")
		for i := range 300 {
			_ = os.Remove(filepath.Join(opts.Dir, "table", fmt.Sprintf("%06d.sst", i)))
		}
		<-ran
	}
	_ = s.Close()
	// Badger retries the flush forever. With the directory moved away, it cannot add a file while the test cleans up.
	table := filepath.Join(opts.Dir, "table")
	if err := os.Rename(table, table+".refused"); err != nil {
		t.Error(err)
	}
}

// with interval durability, a failed sync loses acknowledged writes without a restart of the machine: the kernel takes
// the pages it could not write for clean, and reads the old blocks again once it has dropped them.
func TestIntervalFailedSyncIsAmnesia(t *testing.T) {
	disk, table := emptyDisk(), memstore.NewTable()
	opts := small(Options{Disk: disk, Table: table, Interval: true, BootID: "a"})
	s, stop := running(t, opts)
	put(t, s, "before", 1, 0)
	disk.SetFaults(memstore.DiskFaults{Sync: syscall.EIO})
	put(t, s, "key", 1, 0) // acknowledged
	<-s.Failed()
	stop()
	opts.Disk = disk.Crash(nil) // what was not synced is gone
	hasKeyOrNoVote(t, opts)
}

// the same, when the process died before it learnt of the error, and the next start is told of it: once.
func TestIntervalFailedSyncAtStartIsAmnesia(t *testing.T) {
	disk, table := emptyDisk(), memstore.NewTable()
	opts := small(Options{Disk: disk, Table: table, Interval: true, BootID: "a"})
	s, err := openStore(opts)
	if err != nil {
		t.Fatal(err)
	}
	ran := make(chan error, 1)
	go func() { ran <- s.Run(t.Context()) }()
	put(t, s, "key", 1, 0)
	s.Abort()
	<-ran
	_ = s.Close()
	disk.SetFaults(memstore.DiskFaults{Sync: syscall.EIO})
	if _, err := openStore(opts); !errors.Is(err, syscall.EIO) {
		t.Fatal(err)
	}
	opts.Disk = disk.Crash(nil)
	s, err = openStore(opts)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if n := got(t, s, "key"); n != 1 && !s.Amnesia() {
		t.Errorf("key is %d though 1 was acknowledged, and the node may vote", n)
	}
}

// the same, when it is a write that the disk refuses first: what was acknowledged before it is not synced, either.
func TestIntervalFailedWriteIsAmnesia(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, table := emptyDisk(), memstore.NewTable()
		opts := small(Options{Disk: disk, Table: table, Interval: true, BootID: "a"})
		s, stop := running(t, opts)
		put(t, s, "key", 1, 0) // acknowledged
		disk.SetFaults(memstore.DiskFaults{Write: syscall.EIO, Sync: syscall.EIO})
		if err := tryPut(s, "other", 1, 0); !errors.Is(err, ErrFailed) {
			t.Fatal(err)
		}
		stop()
		opts.Disk = disk.Crash(nil) // what was not synced is gone
		hasKeyOrNoVote(t, opts)
	})
}

// hasKeyOrNoVote opens the store, in which "key" was acknowledged at 1.
func hasKeyOrNoVote(t *testing.T, opts Options) {
	t.Helper()
	s, err := openStore(opts)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if n := got(t, s, "key"); n != 1 && !s.Amnesia() {
		t.Errorf("key is %d though 1 was acknowledged, and the node may vote", n)
	}
}

// A file system that fails as a whole does not take the note either. Then the log says it: mounted again, all would look well.
func TestIntervalLossThatCannotBeNoted(t *testing.T) {
	var log bytes.Buffer
	disk, table := emptyDisk(), memstore.NewTable()
	s, stop := running(t, small(Options{Disk: disk, Table: table, Interval: true, BootID: "a", Logger: slog.New(slog.NewTextHandler(&log, nil))}))
	table.SetError(syscall.EIO)
	disk.SetFaults(memstore.DiskFaults{Sync: syscall.EIO})
	put(t, s, "key", 1, 0) // acknowledged
	<-s.Failed()
	stop()
	if said := log.String(); strings.Count(said, "store_writes_lost") != 1 {
		t.Errorf("the log:\n%s", said)
	}
}
