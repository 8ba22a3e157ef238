package replica

import (
	"sync/atomic"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
)

// held counts the records with values that this node holds. Like a leaf's sum it follows each write, by what the write takes the place of,
// which is looked up anyway; and what an earlier life wrote is counted by the scan that finds the sum.
type held struct {
	parts   []amount               // by partition
	counted []atomic.Uint32        // by partition: leaves that are in it
	since   [message.Leaves]amount // by leaf of the partition that is scanned: what was written since the scan's view; see leaf.viewed
}

type amount struct{ records, bytes atomic.Int64 }

// replace notes a write.
func (h *amount) replace(before, after uint32) {
	switch {
	case before == 0 && after > 0:
		h.records.Add(1)
	case before > 0 && after == 0:
		h.records.Add(-1)
	}
	if before != after {
		h.bytes.Add(int64(after) - int64(before))
	}
}

// add notes records that have appeared together.
func (h *amount) add(records, bytes int64) {
	h.records.Add(records)
	h.bytes.Add(bytes)
}

func newHeld(partitions int) held {
	return held{parts: make([]amount, partitions), counted: make([]atomic.Uint32, partitions)}
}

// total returns what the counted leaves hold.
func (h *held) total() (records, bytes int64) {
	for p := range h.parts {
		records, bytes = records+h.parts[p].records.Load(), bytes+h.parts[p].bytes.Load()
	}
	return records, bytes
}

// count adds what l, a leaf of p, holds, unless it is counted. Its stripe is locked.
func (h *held) count(p ring.Partition, l *leaf, records, bytes int64) {
	if l.counted {
		return
	}
	l.counted = true
	h.parts[p].add(records, bytes)
	h.counted[p].Add(1)
}

// Held is how many records with values this node holds, those that have expired and are not purged yet among them, and the bytes of their
// keys and values. Until all that an earlier life wrote is counted, it is an estimate by the leaves that are, since hashes spread records evenly.
func (r *Replica) Held() (records, bytes uint64) {
	all, counted := 0.0, 0.0
	for p := range r.parts {
		if r.opts.Configurations.Configuration(ring.Partition(p)).Has(r.opts.Self) {
			all += message.Leaves
			counted += float64(r.held.counted[p].Load())
		}
	}
	if counted == 0 {
		return 0, 0
	}
	share := counted / all // 1 is exact
	estimate := func(n int64) uint64 { return uint64(max(0, float64(n)/share)) }
	n, size := r.held.total()
	return estimate(n), estimate(size)
}
