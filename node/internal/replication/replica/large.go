package replica

import (
	"cmp"
	"context"
	"math"
	"sync"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// largeBytes is the size beyond which a value that is read from the disk waits for memory. The number of disk
// goroutines bounds the smaller ones.
const largeBytes = 64 << 10

// scratch has buffers for the records that a call reads and does not return.
var scratch = sync.Pool{New: func() any { return new([]byte) }}

// returnScratch takes back buf, which has grown to used. It keeps no buffer that the memory budget would have to count.
func returnScratch(buf *[]byte, used []byte) {
	if cap(used) <= largeBytes {
		*buf = used
	}
	scratch.Put(buf)
}

// limitOf returns the most that the key of call may hold, or 0 if its sender has named no limit.
func limitOf(call *message.Call) int {
	if bytes, limited := field.SizeLimit(&call.Request); limited {
		return int(bytes)
	}
	return 0
}

// refuseBeyondLimit refuses call if enc, the record of its key, holds more than its limit, and reports whether it did.
func (r *Replica) refuseBeyondLimit(call *message.Call, enc []byte) bool {
	return limitOf(call) > 0 && r.refuseLarge(call, record.Holds(call.Key, enc))
}

// diskRead is the outcome of getWithin.
type diskRead struct {
	enc   []byte
	found bool
	err   error
	// skipped is the size of a value that exceeds the limit, and was not read.
	skipped uint32
	// reserved is to be passed to releaseLarge once the value has been used.
	reserved int64
}

// getWithin is Storage.Get that may skip a value beyond limit, unless that is 0. It waits for memory before it reads a
// large value, so that a replica that falls behind its coordinators does not load the values of all its calls at once.
func (r *Replica) getWithin(dst []byte, p ring.Partition, hash uint64, key []byte, limit int) (read diskRead) {
	r.counters.DiskReads.Add(1)
	var size int
	limit = cmp.Or(limit, math.MaxInt)
	read.enc, read.found, size, read.err = r.storage.GetWithin(dst, p, hash, key, min(limit, largeBytes))
	if size == 0 {
		return read
	}
	if size > limit {
		return diskRead{enc: dst, skipped: uint32(size)}
	}
	read.reserved = min(int64(size), r.largeBudget())
	_ = r.disk.large.Acquire(context.Background(), read.reserved) // fails only if the context ends
	read.enc, read.found, read.err = r.storage.Get(dst, p, hash, key)
	return read
}

// largeBudget bounds the large values that calls have read from the disk. A call makes up to three copies of its value.
func (r *Replica) largeBudget() int64 { return int64(r.opts.QueueBytes/4) + 1 }

func (r *Replica) releaseLarge(reserved int64) {
	if reserved > 0 {
		r.disk.large.Release(reserved)
	}
}

// preload brings the key of call into memory, so that the stripe's lock is not held while the disk works. Whatever
// goes wrong here does so again where the key is read.
func (r *Replica) preload(call *message.Call) (reserved int64, refused bool) {
	if r.headSuffices(call) {
		return 0, false
	}
	if _, _, known := r.storage.PeekBallot(call.Partition, call.Hash, call.Key); known {
		return 0, false
	}
	buf := scratch.Get().(*[]byte)
	read := r.getWithin((*buf)[:0], call.Partition, call.Hash, call.Key, limitOf(call))
	returnScratch(buf, read.enc)
	return read.reserved, read.skipped > 0 && r.refuseLarge(call, read.skipped)
}

// headSuffices reports whether a prepare or an accept needs no value, and the head of its key is in memory. It may read
// that head from the disk.
func (r *Replica) headSuffices(call *message.Call) bool {
	offered := field.KnownState(&call.Request)
	if call.Kind == message.Prepare && offered.IsZero() {
		return false
	}
	b, holds, known := r.preloadHead(call)
	switch {
	case call.Kind == message.Prepare:
		return known && b == offered
	case lacksValue(call):
		return known && r.takesTouch(call, int(holds)-len(call.Key))
	}
	return known
}

// preloadHead is Storage.PeekHead that first reads the head from the disk if need be. The head stays unknown if the
// store does not cache it, as after damage: the caller then reads the whole record, and so verifies it.
func (r *Replica) preloadHead(call *message.Call) (b record.Ballot, holds uint32, known bool) {
	p, hash, key := call.Partition, call.Hash, call.Key
	if r.Unloaded(p) {
		return b, 0, false
	}
	if b, holds, known = r.storage.PeekHead(p, hash, key); known {
		return b, holds, true
	}
	r.storage.Preload(p, hash, key, 1)
	if b, holds, known = r.storage.PeekHead(p, hash, key); known { // otherwise the caller's read counts
		r.counters.DiskReads.Add(1)
	}
	return b, holds, known
}

// readCold answers a Read whose key is not in memory, in a partition that is loaded. It waits for the disk.
func (r *Replica) readCold(call *message.Call) {
	read := r.getWithin(call.Room[:0], call.Partition, call.Hash, call.Key, limitOf(call))
	defer r.releaseLarge(read.reserved)
	if read.skipped > 0 && r.refuseLarge(call, read.skipped) {
		call.Completion.Done(call)
		return
	}
	r.answerRead(call, read.enc, read.found, true, read.err)
}
