package sim

import (
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/store"
	"kai/node/internal/test/memstore"
	"kai/node/record"
)

// Disks says how good disks are at what they do, in percent.
type Disks struct {
	Cold int // of looks into memory: it does not know the key, and the disk takes its time
	Busy int // of the time: what is written is refused, for a third of it because the disk is full
	Late int // of the syncs of the plain volume: their writes can be read for a while before they are reported
}

// mood is one life of a node's disk. What it does is a function of the seed, the time and the key, so that it does not depend on whose turn is first.
type mood struct {
	Disks
	seed  uint64
	begun time.Time
	full  *atomic.Bool // see node.full; it may be nil
	mu    sync.Mutex
	read  map[string]time.Time // when a key was last brought into memory
}

func newMood(d Disks, seed uint64, begun time.Time) *mood {
	return &mood{Disks: d, seed: seed, begun: begun, read: map[string]time.Time{}}
}

// fresh reports whether key came into memory at this instant. Whoever has brought it there may look again under a lock, where nobody may sleep.
func (m *mood) fresh(key []byte) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	at, ok := m.read[string(key)]
	return ok && at.Equal(time.Now())
}

// cold reports whether memory does not know key.
func (m *mood) cold(key []byte) bool {
	if m.Cold == 0 || m.fresh(key) {
		return false
	}
	window := uint64(time.Since(m.begun) / (2 * time.Millisecond))
	return mix(m.seed, 1, ring.Hash(key), window)%100 < uint64(m.Cold)
}

// fetch is a read of the disk: look is called somewhere in its time.
func (m *mood) fetch(key []byte, look func()) {
	if m.Cold == 0 || m.fresh(key) {
		look()
		return
	}
	r := rng{seed: mix(m.seed, 2, ring.Hash(key), uint64(time.Since(m.begun)))}
	top := 3 * time.Millisecond
	if r.chance(15) {
		top = 60 * time.Millisecond
	}
	time.Sleep(r.between(0, top))
	look()
	time.Sleep(r.between(0, top))
	m.mu.Lock()
	m.read[string(key)] = time.Now()
	m.mu.Unlock()
}

// report waits between a sync and its callbacks.
func (m *mood) report() {
	if r := (rng{seed: mix(m.seed, 4, uint64(time.Since(m.begun)))}); r.chance(m.Late) {
		time.Sleep(r.between(0, 30*time.Millisecond))
	}
}

// refusal returns the error with which the disk refuses a write now, or nil. Named values may use the reserve.
func (m *mood) refusal(key []byte, meta bool) error {
	if m.full != nil && m.full.Load() && !meta && !record.Internal(key) {
		return store.ErrFull
	}
	if m.Busy == 0 {
		return nil
	}
	window := uint64(time.Since(m.begun) / (4 * time.Millisecond))
	switch x := mix(m.seed, 3, window); {
	case x%100 >= uint64(m.Busy):
		return nil
	case x/100%3 != 0:
		return store.ErrBusy
	case meta:
		return nil
	}
	return store.ErrFull
}

// slowTable takes its time to answer. The records of one life of a store are read through it.
type slowTable struct {
	*memstore.Table
	mood *mood
}

// Get implements store.Table.
func (t *slowTable) Get(dst, key []byte) (value []byte, found bool, err error) {
	t.mood.fetch(key, func() { value, found, err = t.Table.Get(dst, key) })
	return value, found, err
}
