package replica

import (
	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
)

const (
	// writtenBits is the size of one leaf's part of a filter. A filter takes 256 KiB, and reports a third of the
	// absent keys as present once it holds a million.
	writtenBits = 8192
	// maxWrittenFilters bounds their memory. Further partitions are received without one.
	maxWrittenFilters = 32
)

// writtenFilter is a Bloom filter of the keys that were staged since an incoming partition was cleared. A key that
// it lacks is not stored, so a transfer can write it without first reading the disk. Each leaf's part is guarded by
// its stripe.
type writtenFilter [message.Leaves][writtenBits / 64]uint64

// writtenBitsOf uses the bits of a hash that select neither its leaf nor its partition.
func writtenBitsOf(hash uint64) [2]uint64 {
	return [2]uint64{hash >> 8 % writtenBits, hash >> 24 % writtenBits}
}

// trackWrites gives p a filter. p was just cleared and has none, and nobody can write to it.
func (r *Replica) trackWrites(p ring.Partition) {
	if r.transfers.filters.Add(1) > maxWrittenFilters {
		r.transfers.filters.Add(-1)
		return
	}
	r.transfers.written[p].Store(new(writtenFilter))
}

func (r *Replica) untrackWrites(p ring.Partition) {
	if r.transfers.written[p].Swap(nil) != nil {
		r.transfers.filters.Add(-1)
	}
}

// noteWritten adds a key to its partition's filter, if there is one. The key's stripe is locked.
func (r *Replica) noteWritten(p ring.Partition, hash uint64) {
	if r.transfers.filters.Load() == 0 {
		return
	}
	if f := r.transfers.written[p].Load(); f != nil {
		for _, bit := range writtenBitsOf(hash) {
			f[message.Leaf(hash)][bit/64] |= 1 << (bit % 64)
		}
	}
}

// neverWritten reports whether a key is certainly neither stored nor staged. The key's stripe is locked.
func (r *Replica) neverWritten(p ring.Partition, hash uint64) bool {
	if f := r.transfers.written[p].Load(); f != nil {
		for _, bit := range writtenBitsOf(hash) {
			if f[message.Leaf(hash)][bit/64]&(1<<(bit%64)) == 0 {
				return true
			}
		}
	}
	return false
}
