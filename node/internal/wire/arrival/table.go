package arrival

import (
	"sync"
	"time"
	"unsafe"

	"kai/node/internal/base/prefetch"
	"kai/node/record"
)

const (
	ways        = 5
	bucketBytes = 128
)

// Table remembers, for the keys that a replica has written last, the mark of the write that last replaced or deleted
// the value. A mark is a fact about a version, so it can be missing but not false. A Table is safe for concurrent
// use, and a nil Table remembers nothing.
type Table struct {
	buckets []bucket
	clocks  *Clocks
}

type bucket struct {
	mu      sync.Mutex
	entries [ways]entry // the newest first
}

type entry struct {
	state  uint64 // the key's hash combined with its version
	at     time.Duration
	clock  uint32
	key    uint16 // a part of the hash, so that a hot key takes only one entry
	effect Effect
}

func (e *entry) mark() Mark { return Mark{At: e.at, Clock: e.clock, Effect: e.effect} }

// TableOptions configure a Table.
type TableOptions struct {
	// Bytes is its size. A key takes 26.
	Bytes int64
	// Clocks orders the marks of one version.
	Clocks *Clocks
}

// NewTable returns an empty Table.
func NewTable(o TableOptions) *Table {
	return &Table{make([]bucket, max(o.Bytes/bucketBytes, 64)), o.Clocks}
}

// bucket uses the low half of the hash, because the high bits select the partition, and a node has only some.
func (t *Table) bucket(hash uint64) *bucket {
	return &t.buckets[uint64(uint32(hash))*uint64(len(t.buckets))>>32]
}

// Warm says that a key is about to be looked up. The table is larger than the processor's caches.
func (t *Table) Warm(hash uint64) {
	if t != nil {
		prefetch.Lines(unsafe.Pointer(t.bucket(hash)))
	}
}

// Put notes the mark of a key's version. A version without a value gets another from each delete that misses, and keeps
// the one that arrived last.
func (t *Table) Put(hash uint64, version record.Version, m Mark) {
	if t == nil || !m.Known() {
		return
	}
	b, key := t.bucket(hash), uint16(hash>>32)
	b.mu.Lock()
	defer b.mu.Unlock()
	drop := 0
	for drop < ways-1 && b.entries[drop].key != key {
		drop++
	}
	state := hash ^ uint64(version)
	if old := &b.entries[drop]; old.state == state {
		m = t.clocks.Last(old.mark(), m)
	}
	copy(b.entries[1:], b.entries[:drop])
	b.entries[0] = entry{state, m.At, m.Clock, key, m.Effect}
}

// Get returns the mark of a key's version, or the zero Mark.
func (t *Table) Get(hash uint64, version record.Version) Mark {
	if t == nil {
		return Mark{}
	}
	b := t.bucket(hash)
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range b.entries {
		if e := &b.entries[i]; e.state == hash^uint64(version) {
			return e.mark()
		}
	}
	return Mark{}
}
