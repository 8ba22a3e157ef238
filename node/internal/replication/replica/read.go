package replica

import (
	"kai/node/internal/base/ring"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// read answers with the durable state; it neither waits for nor looks at staged writes.
func (r *Replica) read(call *message.Call, patient bool) {
	beginRead(call)
	if r.readAwaitsHold(call, call.Hash) {
		return
	}
	if field.BallotOnly.In(&call.Request) {
		if b, _, known := r.peekHead(call.Partition, call.Hash, call.Key); known {
			call.Reply.Ballot = b
			r.tellEra(call)
			call.Completion.Done(call)
			return
		}
	}
	if call.HeadOnly && r.readHead(call, patient) {
		return
	}
	local := patient && !r.Unloaded(call.Partition)
	enc, found, known, err := r.load(call.Partition, call.Hash, call.Key, call.Room[:0], patient && !local)
	call.Room = enc
	switch {
	case known:
		r.answerRead(call, enc, found, patient, err)
	case local:
		r.readCold(call)
	case call.InMemory:
		call.Reply.Status = message.Busy
		r.tellEra(call)
		call.Completion.Done(call)
	default:
		r.aside(call)
	}
}

// readHead answers a Read without reading a large value, and reports whether it could.
func (r *Replica) readHead(call *message.Call, patient bool) bool {
	if patient {
		r.preloadHead(call)
	}
	head, omitted, known := r.copyHead(call, call.Room[:0])
	if call.Room = head; known {
		call.Reply.Omitted = uint32(omitted)
		r.answerRead(call, head, len(head) > 0, patient, nil)
	}
	return known
}

// copyHead is Storage.CopyHead for the key of call. The head is empty if the key is absent.
func (r *Replica) copyHead(call *message.Call, dst []byte) (head []byte, omitted int, known bool) {
	if r.Unloaded(call.Partition) {
		return dst, 0, false
	}
	head, omitted, _, known = r.storage.CopyHead(dst, call.Partition, call.Hash, call.Key)
	return head, omitted, known
}

// answerRead answers a Read with the outcome of loading its key.
func (r *Replica) answerRead(call *message.Call, enc []byte, found, patient bool, err error) {
	call.Room = enc
	switch {
	case err != nil:
		r.refuse(call, err)
	case found && r.refuseBeyondLimit(call, enc):
	case found:
		call.Reply.Ballot = record.PeekBallot(enc)
		if !field.BallotOnly.In(&call.Request) {
			call.Reply.Record = enc
		}
	case patient && !r.admit(call): // the partition may have been dropped while the disk worked
	case call.Unborn: // this node's coordinator wants to know what it would start from
		if enc = r.unborn(enc, call.Partition, call.Key); enc != nil {
			call.Reply.Record, call.Room = enc, enc
		}
	}
	if call.Reply.Status == message.OK {
		field.SetConfirmed(&call.Reply, r.answersAlone(&call.Request, call.Epoch, call.Hash, call.Reply.Ballot))
	}
	r.tellEra(call)
	call.Completion.Done(call)
}

// ReadNow is a Read that is answered from memory: with the ballot, and with the record appended to
// dst; known=false: only Send can tell. It does not block.
func (r *Replica) ReadNow(dst []byte, p ring.Partition, epoch uint32, hash uint64, key []byte) (s message.Status, b record.Ballot, enc []byte, known bool) {
	if s = r.serve(p, epoch, len(key)); s != message.OK {
		return s, b, dst, true
	}
	if r.noReads.Load() || r.isHeld(hash) {
		return s, b, dst, false // Send refuses it, or waits
	}
	unloaded := r.Unloaded(p)
	enc, found, known, err := r.storage.Peek(dst, p, hash, key)
	if unloaded && known && !found {
		enc, found, known, err = r.loadThrough(p, hash, key, dst, false)
	}
	if err != nil || !known {
		return s, b, dst, false // errors are Send's to deal with
	}
	r.counters.Reads.Add(1)
	if found {
		b = record.PeekBallot(enc[len(dst):])
	}
	return s, b, enc, true
}

// WarmIndex and WarmEntry say that a key of that hash is about to be read: before a batch of reads it
// pays to say so, first the one for all of them, then the other.
func (r *Replica) WarmIndex(hash uint64) { r.storage.WarmIndex(hash) }

// WarmEntry follows WarmIndex.
func (r *Replica) WarmEntry(hash uint64) { r.storage.WarmEntry(hash) }

// warmItems warms the keys of a ReadMany.
func (r *Replica) warmItems(items []byte) {
	first, rest, ok := message.NextItem(items)
	if !ok || len(rest) == 0 {
		return
	}
	r.storage.WarmIndex(ring.Hash(first.Key))
	for it, rest, ok := message.NextItem(rest); ok; it, rest, ok = message.NextItem(rest) {
		r.storage.WarmIndex(ring.Hash(it.Key))
	}
	for it, rest, ok := message.NextItem(items); ok; it, rest, ok = message.NextItem(rest) {
		r.storage.WarmEntry(ring.Hash(it.Key))
	}
}

// load appends to dst what memory has, and the disk if patient; known=false: only the disk can tell.
func (r *Replica) load(p ring.Partition, hash uint64, key, dst []byte, patient bool) (enc []byte, found, known bool, err error) {
	if r.Unloaded(p) {
		return r.loadThrough(p, hash, key, dst, patient)
	}
	return r.loadLocal(p, hash, key, dst, patient)
}

// loadLocal is load without the origin.
func (r *Replica) loadLocal(
	p ring.Partition, hash uint64, key, dst []byte, patient bool,
) (enc []byte, found, known bool, err error) {
	enc, found, known, err = r.storage.Peek(dst, p, hash, key)
	if known || err != nil || !patient {
		return enc, found, known || err != nil, err
	}
	r.counters.DiskReads.Add(1)
	enc, found, err = r.storage.Get(dst, p, hash, key)
	return enc, found, true, err
}
