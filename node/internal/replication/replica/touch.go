package replica

import (
	"slices"

	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// touch is accept for a record that keeps the value of its field.TouchedState. It refuses one that came without that
// value, unless this replica holds that very state.
func (r *Replica) touch(call *message.Call, patient bool) {
	whole := *call
	whole.Room = nil
	whole.Touch = !r.Unloaded(call.Partition) // the store may lack what the origin has
	head := call.Request.Record
	if record.HeadLen(head) < len(head) { // it has not crossed the network, or has been completed before
		r.accept(&whole, patient)
		return
	}
	// The state may be among the staged writes, which cannot be read.
	st := r.stripe(call.Hash)
	st.mu.Lock()
	if p := st.pending(call.Hash); p != nil {
		r.park(st, p, call)
		return
	}
	st.mu.Unlock()
	buf := scratch.Get().(*[]byte)
	enc, _, known, err := r.load(call.Partition, call.Hash, call.Key, (*buf)[:0], patient)
	defer func() { returnScratch(buf, enc) }()
	if !known && !patient {
		r.aside(call)
		return
	}
	// A duplicate finds its own state. The checksum alone would not identify the value: a client can make two collide.
	held := record.PeekBallot(enc)
	same := held == field.TouchedState(&call.Request) || held == record.PeekBallot(head)
	enc = slices.Replace(enc, 0, record.HeadLen(enc), head...)
	whole.Request.Record = enc
	switch {
	case err != nil:
		r.refuse(call, err)
	case !same || record.Check(call.Key, whole.Request.Record) != nil:
		r.nack(call, held)
	default:
		r.accept(&whole, patient)
		return
	}
	call.Completion.Done(call)
}

// put stages the record of call in the place of the state at the given ballot. Its stripe is locked.
func (r *Replica) put(call *message.Call, replaced record.Ballot, c *commit) {
	if call.Touch && replaced == field.TouchedState(&call.Request) {
		r.opts.Touched(call.Hash, call.Key, replaced, c.ballot)
		r.storage.Touch(call.Partition, call.Hash, call.Key, call.Request.Record, c)
		return
	}
	r.storage.Put(call.Partition, call.Hash, call.Key, call.Request.Record, c)
}
