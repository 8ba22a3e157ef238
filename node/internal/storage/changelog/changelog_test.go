package changelog

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
)

const (
	partitions = 5
	memory     = 16 << 10
)

// rig is a running log on a disk in memory.
type rig struct {
	*Log
	t *testing.T

	mu       sync.Mutex
	open     map[*memoryFile]bool
	since    time.Time
	limit    int64
	writeErr error
	stall    chan struct{} // writes wait for it to close
	flip     bool          // reads return a wrong bit
}

type memoryFile struct {
	r       *rig
	content []byte
}

func (f *memoryFile) WriteAt(p []byte, off int64) (int, error) {
	f.r.mu.Lock()
	stall := f.r.stall
	f.r.mu.Unlock()
	if stall != nil {
		<-stall
	}
	f.r.mu.Lock()
	defer f.r.mu.Unlock()
	if f.r.writeErr != nil {
		return 0, f.r.writeErr
	}
	f.content = append(f.content[:off], p...)
	return len(p), nil
}

func (f *memoryFile) ReadAt(p []byte, off int64) (int, error) {
	f.r.mu.Lock()
	defer f.r.mu.Unlock()
	if int(off)+len(p) > len(f.content) {
		return 0, io.EOF
	}
	copy(p, f.content[off:])
	if f.r.flip {
		p[len(p)-1] ^= 1
	}
	return len(p), nil
}

func (f *memoryFile) Sync() error { return nil }

func (f *memoryFile) Close() error {
	f.r.set(func() {
		f.content = nil
		delete(f.r.open, f)
	})
	return nil
}

func (r *rig) set(change func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change()
}

func play(t *testing.T, story func(*rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{t: t, open: map[*memoryFile]bool{}, limit: 1 << 30}
		r.Log = New(Options{
			Partitions: partitions, MemoryBytes: memory, Now: time.Now, Logger: slog.New(slog.DiscardHandler),
			DiskBytes: func(int64) (limit int64) {
				r.set(func() { limit = r.limit })
				return limit
			},
			Since: func() (since time.Time) {
				r.set(func() { since = r.since })
				return since
			},
			Create: func(int64) (File, error) {
				f := &memoryFile{r: r}
				r.set(func() { r.open[f] = true })
				return f, nil
			},
		})
		ctx, cancel := context.WithCancel(t.Context())
		go func() { _ = r.Run(ctx) }()
		story(r)
		cancel()
		synctest.Wait()
		r.Close()
		if files, _ := r.disk(); files > 0 {
			t.Errorf("%d files stay open", files)
		}
	})
}

func (r *rig) disk() (files int, bytes int64) {
	r.set(func() {
		for f := range r.open {
			files, bytes = files+1, bytes+int64(len(f.content))
		}
	})
	return files, bytes
}

func entryOf(p ring.Partition, number uint64) Entry {
	return Entry{
		Key: fmt.Appendf(nil, "key-%d-%d", p, number), Leaf: uint8(number), Before: number * 0x9e3779b97f4a7c15,
		After: ^number, Holds: uint32(number),
	}
}

// add gives each partition n more entries, and checks the memory.
func (r *rig) add(n int) {
	for range n {
		for p := range ring.Partition(partitions) {
			r.Add(p, entryOf(p, r.Count(p)))
		}
		synctest.Wait()
		if used := r.used.Load(); used > memory {
			r.t.Fatalf("the log takes %d bytes of memory", used)
		}
	}
}

// reach checks the entries that can be undone, and returns how many the partition with the fewest has.
func (r *rig) reach() uint64 {
	least := ^uint64(0)
	for p := range ring.Partition(partitions) {
		next := r.Count(p)
		r.Undo(p, func(number uint64, e Entry) bool {
			next--
			if number != next || fmt.Sprint(e) != fmt.Sprint(entryOf(p, number)) {
				r.t.Fatalf("entry %d of partition %d is number %d: %v", next, p, number, e)
			}
			return true
		})
		least = min(least, r.Count(p)-next)
	}
	return least
}

func TestLogReachesBackToTheSnapshot(t *testing.T) {
	play(t, func(r *rig) {
		const hour = 2000
		r.add(hour)
		if got := r.reach(); got != hour {
			r.t.Fatalf("%d entries before the first snapshot", got)
		}
		_, first := r.disk()
		for range 20 {
			time.Sleep(time.Hour)
			cut := time.Now()
			r.add(hour / 4) // while the snapshot is taken
			r.set(func() { r.since = cut })
			time.Sleep(trimEvery)
			r.add(hour - hour/4)
			if files, bytes := r.disk(); r.reach() < hour || files > 2 || bytes > 3*first {
				r.t.Fatalf("%d entries in %d files of %d bytes; an hour has %d", r.reach(), files, bytes, first)
			}
		}
	})
}

func TestOldestEntriesYieldToTheLimit(t *testing.T) {
	play(t, func(r *rig) {
		const limit = 100 << 10
		r.set(func() { r.limit = limit })
		r.add(10_000)
		if _, bytes := r.disk(); bytes > limit || bytes < limit/2 || r.reach() < 200 {
			r.t.Errorf("%d entries in %d bytes", r.reach(), bytes)
		}
		r.set(func() { r.limit = 0 }) // the disk is full
		time.Sleep(2 * trimEvery)
		if files, _ := r.disk(); files > 0 {
			r.t.Errorf("%d files stay on a full disk", files)
		}
	})
}

func TestFaultsOfTheDiskOnlyShortenTheLog(t *testing.T) {
	play(t, func(r *rig) {
		const n = 1000
		r.add(n)
		r.set(func() { r.flip = true })
		if got := r.reach(); got >= n/2 {
			r.t.Errorf("%d entries despite wrong reads", got)
		}
		r.set(func() { r.flip, r.writeErr = false, errors.New("no space") })
		r.add(n)
		r.set(func() { r.writeErr = nil })
		r.add(n)
		if got := r.reach(); got < n || got >= 2*n {
			r.t.Errorf("%d entries after writes have failed", got)
		}
		stall, before := make(chan struct{}), r.Count(0)
		r.set(func() { r.stall = stall })
		r.add(n)
		close(stall)
		synctest.Wait()
		if added := r.Count(0) - before; added >= n || r.reach() < n {
			r.t.Errorf("a stalled disk has taken %d entries, and %d remain", added, r.reach())
		}
	})
}

func TestLogContinuesInTheNextRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, files := &rig{t: t, open: map[*memoryFile]bool{}}, map[int64]File{}
		o := Options{
			Partitions: partitions, MemoryBytes: memory, Now: time.Now, Logger: slog.New(slog.DiscardHandler),
			DiskBytes: func(int64) int64 { return 1 << 30 }, Since: func() (all time.Time) { return all },
			Create: func(start int64) (File, error) {
				files[start] = &memoryFile{r: r}
				return files[start], nil
			},
		}
		const each = 700
		for run := range uint64(3) {
			next := New(o)
			if r.Log != nil {
				next.ResumeFiles(r.SaveFiles(), func(start int64) (File, error) { return files[start], nil })
				for p := range ring.Partition(partitions) {
					next.Resume(p, r.Save(p))
				}
			}
			r.Log = next
			ctx, cancel := context.WithCancel(t.Context())
			go func() { _ = next.Run(ctx) }()
			r.add(each)
			cancel()
			synctest.Wait()
			if got := r.reach(); got != (run+1)*each {
				t.Fatalf("run %d reaches %d entries", run, got)
			}
		}
	})
}
