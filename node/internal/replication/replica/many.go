package replica

import (
	"sync"
	"sync/atomic"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

const (
	// maxHelpers bounds the goroutines that read further cold keys of messages, beside those of the disk queue.
	maxHelpers = 64
	// helpersEach bounds those of one message, and with them the large values that it has in memory at once.
	helpersEach = 15
	// enoughValues is how many bytes of values fill a reply. Later ones would be dropped from it, so they are not read.
	enoughValues = 256 << 10
)

// readMany answers each item as read would.
func (r *Replica) readMany(call *message.Call, patient bool) {
	beginRead(call)
	r.warmItems(call.Request.Items)
	answers, reads := call.Room[:0], uint64(0)
	var waiting []message.Item // from the first cold one on
	for rest := call.Request.Items; len(rest) > 0; reads++ {
		it, next, ok := message.NextItem(rest)
		if rest = next; !ok {
			call.Reply.Status = message.Invalid
			call.Completion.Done(call)
			return
		}
		hash, known := ring.Hash(it.Key), false
		if r.readAwaitsHold(call, hash) {
			return
		}
		if waiting == nil {
			answers, known = r.answer(answers, &call.Request, &it, hash, false, 0)
		}
		if !known && !patient {
			r.aside(call)
			return
		} else if !known {
			waiting = append(waiting, it)
		}
	}
	if waiting != nil {
		answers = r.answerCold(answers, &call.Request, waiting)
	}
	r.counters.Reads.Add(reads)
	r.tellEra(call)
	call.Reply.Items, call.Room = answers, answers
	call.Completion.Done(call)
}

// answerCold appends the answers to items, and reads those that are not in memory concurrently.
func (r *Replica) answerCold(dst []byte, q *message.Request, items []message.Item) []byte {
	parts := make([][]byte, len(items))
	var cold []int
	var next, bytes atomic.Int64
	answer := func(i int, patient bool) (known bool) {
		if i > 0 && !items[i].Digest && bytes.Load() >= enoughValues {
			parts[i] = message.AppendAnswer(nil, message.Answer{Status: message.Busy})
			return true
		}
		limit := 0
		if i > 0 && !items[i].Digest {
			limit = enoughValues
		}
		parts[i], known = r.answer(nil, q, &items[i], ring.Hash(items[i].Key), patient, limit)
		bytes.Add(int64(len(parts[i])))
		return known
	}
	for i := range items {
		if !answer(i, false) {
			cold = append(cold, i)
		}
	}
	work := func() {
		for k := int(next.Add(1)); k <= len(cold); k = int(next.Add(1)) {
			answer(cold[k-1], true)
		}
	}
	var helpers sync.WaitGroup
	for range min(len(cold)-1, helpersEach) {
		if r.disk.helpers.Add(1) > maxHelpers {
			r.disk.helpers.Add(-1)
			break
		}
		helpers.Go(func() {
			defer r.disk.helpers.Add(-1)
			growStack()
			work()
		})
	}
	work()
	helpers.Wait()
	for _, part := range parts {
		a, _, _ := message.NextAnswer(part)
		dst = message.AppendAnswer(dst, a)
	}
	return dst
}

// answer appends the answer to one item of q; known=false: that takes the disk, and this goroutine is not patient.
// With field.LeafSums, a value comes with the sum of its leaf, and a digest that would take the disk is replaced by
// that sum. A value on the disk that exceeds limit, unless that is 0, is Busy.
func (r *Replica) answer(
	dst []byte, q *message.Request, it *message.Item, hash uint64, patient bool, limit int,
) (answers []byte, known bool) {
	at, sums := len(dst), field.LeafSums.In(q)
	dst = message.BeginAnswer(dst)
	p := ring.PartitionOf(hash, len(r.parts))
	if s := r.serve(p, it.Epoch, len(it.Key)); s != message.OK {
		return message.EndAnswer(dst, at, s, record.Ballot{}), true
	}
	if it.Digest {
		if b, _, known := r.peekHead(p, hash, it.Key); known {
			return message.EndAnswer(dst, at, message.OK, b), true
		}
		sum, ok := r.sumFor(sums, p, hash, nil, record.Ballot{})
		if sums && r.holdsOriginal(p, hash, it.Key, patient) {
			sum, ok = message.OriginSum, true
		}
		if ok {
			return message.AddSum(message.EndAnswer(dst, at, message.OK, record.Ballot{}), at, sum), true
		}
	}
	// Peek and Get append, and answer what they appended.
	local := patient && !r.Unloaded(p)
	enc, found, known, err := r.load(p, hash, it.Key, dst, patient && !local)
	if !known && local {
		read := r.getWithin(dst, p, hash, it.Key, limit)
		defer r.releaseLarge(read.reserved)
		if read.skipped > 0 {
			return message.EndAnswer(dst, at, message.Busy, record.Ballot{}), true
		}
		enc, found, known, err = read.enc, read.found, true, read.err
	}
	switch {
	case !known:
		return dst[:at], false
	case err != nil:
		return message.EndAnswer(dst, at, r.fault(p, err), record.Ballot{}), true
	}
	if patient && !found { // the partition may have been dropped while the disk worked
		if s := r.serve(p, it.Epoch, len(it.Key)); s != message.OK {
			return message.EndAnswer(dst, at, s, record.Ballot{}), true
		}
	}
	var b record.Ballot
	if found {
		b = record.PeekBallot(enc[len(dst):])
	}
	if it.Digest || !found {
		enc = dst
	}
	enc = message.EndAnswer(enc, at, message.OK, b)
	if r.answersAlone(q, it.Epoch, hash, b) {
		message.ConfirmAnswer(enc, at)
	}
	if sum, ok := r.sumFor(sums && !it.Digest, p, hash, it.Key, b); ok {
		enc = message.AddSum(enc, at, sum)
	}
	return enc, true
}

// SumWith returns the sum of a key's leaf at an instant at which this replica holds the key at ballot b. A replica
// that reports the same sum holds it at that ballot too. It does not block, and fails if it cannot tell from memory.
func (r *Replica) SumWith(p ring.Partition, hash uint64, key []byte, b record.Ballot) (sum uint64, ok bool) {
	return r.sumFor(true, p, hash, key, b)
}

// sumFor is SumWith if wanted. Without a key, it returns the sum of whatever the leaf holds.
func (r *Replica) sumFor(wanted bool, p ring.Partition, hash uint64, key []byte, b record.Ballot) (uint64, bool) {
	if !wanted {
		return 0, false
	}
	if r.holdsOriginal(p, hash, key, false) {
		original, known := r.deferred.Load().origin.Peek(p, hash, key)
		return message.OriginSum, known && ballotOf(original) == b
	}
	st := r.stripe(hash)
	if !st.mu.TryLock() { // its holder may be reading a large value from the disk
		return 0, false
	}
	defer st.mu.Unlock()
	sum, ok := r.leafSum(p, hash)
	if ok && key != nil {
		now, _, known := r.peekHead(p, hash, key)
		ok = known && now == b
	}
	return sum, ok
}

// leafSum returns the sum of a key's leaf, if that stands for exactly what can be read now. A write is visible before
// it is added. The stripe is locked.
func (r *Replica) leafSum(p ring.Partition, hash uint64) (sum uint64, ok bool) {
	l := &r.leaves(p)[message.Leaf(hash)]
	return l.sum, l.known && l.writes == 0
}
