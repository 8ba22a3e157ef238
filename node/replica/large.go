package replica

import (
	"context"

	"kai/node/message"
	"kai/node/record"
	"kai/node/ring"
)

// largeBytes is the size beyond which a value that is read from the disk waits for memory. The number of disk
// goroutines bounds the smaller ones.
const largeBytes = 64 << 10

// sizer is a Storage that can leave a large value unread: see store.Store.GetWithin.
type sizer interface {
	GetWithin(
		dst []byte, p ring.Partition, hash uint64, key []byte, limit int,
	) (enc []byte, found bool, skipped int, err error)
}

// limited reports whether the sender of call has named the most that its key may hold.
func limited(call *message.Call) bool { return call.Before.Known && call.Kind != message.Accept }

// refuseBeyondLimit refuses call if enc, the record of its key, holds more than its limit, and reports whether it did.
func (r *Replica) refuseBeyondLimit(call *message.Call, enc []byte) bool {
	return limited(call) && r.refuseLarge(call, record.Holds(call.Key, enc))
}

// diskRead is the outcome of getWithin.
type diskRead struct {
	enc   []byte
	found bool
	err   error
	// refused says that the value exceeds the call's limit. It was not read, and the call has its reply.
	refused bool
	// reserved is to be passed to releaseLarge once the call has been answered.
	reserved int64
}

// getWithin is Storage.Get for the key of call. It waits for memory before it reads a large value, so that a replica
// that falls behind its coordinators does not load the values of all its queued calls at once.
func (r *Replica) getWithin(dst []byte, call *message.Call) (read diskRead) {
	r.counters.DiskReads.Add(1)
	if r.sizer != nil {
		limit, skipped := largeBytes, 0
		if limited(call) {
			limit = min(limit, int(call.Before.Holds))
		}
		read.enc, read.found, skipped, read.err = r.sizer.GetWithin(dst, call.Partition, call.Hash, call.Key, limit)
		if skipped == 0 {
			return read
		}
		if limited(call) && r.refuseLarge(call, uint32(skipped)) {
			return diskRead{refused: true}
		}
		read.reserved = min(int64(skipped), r.largeBudget())
		_ = r.disk.large.Acquire(context.Background(), read.reserved) // fails only if the context ends
	}
	read.enc, read.found, read.err = r.opts.Storage.Get(dst, call.Partition, call.Hash, call.Key)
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
	if _, _, known := r.opts.Storage.PeekBallot(call.Partition, call.Hash, call.Key); known {
		return 0, false
	}
	read := r.getWithin(nil, call)
	return read.reserved, read.refused
}

// readCold answers a Read whose key is not in memory, in a partition that is loaded. It waits for the disk.
func (r *Replica) readCold(call *message.Call) {
	read := r.getWithin(call.Room[:0], call)
	defer r.releaseLarge(read.reserved)
	if read.refused {
		call.Completion.Done(call)
		return
	}
	r.answerRead(call, read.enc, read.found, true, read.err)
}
