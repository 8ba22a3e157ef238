package sim

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"kai/node/internal/base/invariant"
	"kai/node/internal/base/ring"
	"kai/node/internal/member"
	"kai/node/internal/storage/damage"
	"kai/node/internal/storage/store"
	"kai/node/internal/test/memstore"
	"kai/node/record"
)

// medium is what one incarnation writes to.
type medium interface {
	member.Store
	fail()
	abort()
}

// realDisk is a simulated disk and table under the real store: its commit log, recovery, overlay and
// cache run in the simulation.
type realDisk struct {
	disk  *memstore.Disk
	table *memstore.Table
	rng   *rand.Rand
	lat   func() time.Duration
}

func newRealDisk(seed uint64, latency func() time.Duration) *realDisk {
	d := &realDisk{rng: rand.New(rand.NewPCG(seed, 5)), lat: latency}
	d.wipe()
	return d
}

func (d *realDisk) wipe() {
	d.disk, d.table = memstore.NewDisk(memstore.DiskOptions{SyncLatency: d.lat}), memstore.NewTable()
}

// crash loses what was not synced, but for a random part that reached the disk all the same.
func (d *realDisk) crash() { d.disk, d.table = d.disk.Crash(d.rng), d.table.Crash(d.rng) }

// open opens the store on what the disk holds, with a member's options at a size that a history fills.
func (d *realDisk) open(o store.Options, m *mood) (*realVolume, error) {
	o.Disk, o.Table = d.disk, &slowTable{d.table, m}
	o.MaxRecordBytes, o.CacheBytes, o.OverlayBytes, o.HeadroomBytes, o.QueueBytes = 4<<10, 64<<10, 32<<10, 0, 64<<10
	o.SegmentBytes, o.MemTableBytes, o.MemTables, o.ReserveBytes = 16<<10, 16<<10, 1, -1
	o.BlobBytes = 54 // base files take eight times that, which leaves the largest values to the log
	o.Bases.MinBytes, o.Bases.FileBytes = 1, 512
	// No scenario damages the disk, so a start must have nothing to repair. Some repairs only log a warning, and some
	// mark a partition, which WatchDamage finds.
	var warnings warningLog
	o.Logger = slog.New(slog.NewTextHandler(&warnings, &slog.HandlerOptions{Level: slog.LevelWarn}))
	s, err := store.Open(o)
	if err != nil {
		return nil, err
	}
	if text := warnings.end(); text != "" {
		return nil, errors.Join(fmt.Errorf("store: a start on a sound disk warns: %s", text), s.Close())
	}
	return &realVolume{Store: s, disk: d.disk, mood: m, waiting: map[*heard]uint64{}}, nil
}

// warningLog keeps what is written to it until end is called.
type warningLog struct {
	mu    sync.Mutex
	text  []byte
	ended bool
}

func (l *warningLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.ended {
		l.text = append(l.text, line...)
	}
	return len(line), nil
}

func (l *warningLog) end() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ended = true
	return string(l.text)
}

// realVolume is one incarnation's store. An aborted store never answers, so that the volume does,
// for the goroutines of the dead to end; nobody hears of them any more.
type realVolume struct {
	*store.Store
	disk    *memstore.Disk
	mood    *mood
	mu      sync.Mutex
	waiting map[*heard]uint64 // with the number of each write
	writes  uint64
	closed  bool
}

// heard is a completion that hears once: of the store, or of the crash.
type heard struct {
	v    *realVolume
	done interface{ Committed(error) }
}

// Committed implements the store's callback.
func (h *heard) Committed(err error) {
	h.v.mu.Lock()
	_, first := h.v.waiting[h]
	delete(h.v.waiting, h)
	h.v.mu.Unlock()
	if first {
		h.done.Committed(err)
	}
}

// Replaces implements damage.Replacer.
func (h *heard) Replaces() (record.Ballot, bool) {
	if writer, ok := h.done.(damage.Replacer); ok {
		return writer.Replaces()
	}
	return record.Ballot{}, false
}

// WatchDamage asserts that the store raises no alarm, since no scenario damages its records.
func (v *realVolume) WatchDamage(func(ring.Partition, damage.Kind)) {
	v.Store.WatchDamage(func(ring.Partition, damage.Kind) {
		v.mu.Lock()
		defer v.mu.Unlock()
		invariant.Check(v.closed, "store: a partition is taken for damaged on a sound disk")
	})
}

func (v *realVolume) hear(done interface{ Committed(error) }) (*heard, bool) {
	h := &heard{v, done}
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.closed {
		return nil, false
	}
	v.writes++
	v.waiting[h] = v.writes
	return h, true
}

func (v *realVolume) Put(p ring.Partition, hash uint64, key, enc []byte, done interface{ Committed(error) }) {
	if err := v.mood.refusal(key, false); err != nil {
		done.Committed(err)
		return
	}
	if h, ok := v.hear(done); ok {
		v.Store.Put(p, hash, key, enc, h)
		return
	}
	done.Committed(errClosed)
}

// Touch is Put for the store's method of that name.
func (v *realVolume) Touch(
	p ring.Partition, hash uint64, key, head []byte, omitted int, done interface{ Committed(error) },
) {
	if err := v.mood.refusal(key, false); err != nil {
		done.Committed(err)
		return
	}
	if h, ok := v.hear(done); ok {
		v.Store.Touch(p, hash, key, head, omitted, h)
		return
	}
	done.Committed(errClosed)
}

// Purge implements replica.Purger.
func (v *realVolume) Purge(p ring.Partition, hash uint64, key []byte, done interface{ Committed(error) }) {
	if h, ok := v.hear(done); ok {
		v.Store.Purge(p, hash, key, h)
		return
	}
	done.Committed(errClosed)
}

func (v *realVolume) PutMeta(name string, value []byte, done interface{ Committed(error) }) {
	if h, ok := v.hear(done); ok {
		v.Store.PutMeta(name, value, h)
		return
	}
	done.Committed(errClosed)
}

// Close does nothing, because every life ends in a crash.
func (*realVolume) Close() error { return nil }

func (v *realVolume) fail() { v.disk.SetFaults(memstore.DiskFaults{Write: errFailed, Sync: errFailed}) }

func (v *realVolume) abort() {
	v.Abort()
	v.mu.Lock()
	v.closed = true
	waiting := v.waiting
	v.waiting = nil
	v.mu.Unlock()
	byNumber := func(a, b *heard) int { return cmp.Compare(waiting[a], waiting[b]) }
	for _, h := range slices.SortedFunc(maps.Keys(waiting), byNumber) { // not by address, which no seed repeats
		h.done.Committed(errClosed)
	}
}

var _ medium = (*realVolume)(nil)
