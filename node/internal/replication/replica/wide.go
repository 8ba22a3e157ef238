package replica

import (
	"errors"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/damage"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// raiseFloor has nothing below b promised or accepted for any key of p from now on.
func (r *Replica) raiseFloor(p ring.Partition, b record.Ballot) {
	for {
		old := r.parts[p].floor.Load()
		if old != nil && !old.Less(b) || r.parts[p].floor.CompareAndSwap(old, &b) {
			return
		}
	}
}

// floor is the promise in force for all keys of p: that of a PrepareAll, the purge fence, or, since what was
// promised before is not remembered otherwise, the fence found at the start.
func (r *Replica) floor(p ring.Partition, epoch uint32) (floor record.Ballot) {
	if boot := r.opts.Fence.Boot(); boot != 0 {
		floor = record.Ballot{Epoch: epoch, Stamp: record.NewStamp(boot, ^uint16(0))}
	}
	if f := r.parts[p].floor.Load(); f != nil && floor.Less(*f) {
		floor = *f
	}
	return floor
}

// prepareAll is a Prepare for all keys of a partition. It tells the sums of what is accepted below the
// ballot: all that ever will be, since whoever was admitted before is waited for.
func (r *Replica) prepareAll(call *message.Call, patient bool) {
	b := call.Request.Ballot
	switch floor := r.floor(call.Partition, call.Epoch); {
	case r.tooFarAhead(call, b):
		r.counters.ClockRejects.Add(1)
		call.Reply.Status = message.ClockReject
	case b.Less(floor) || b.Epoch != call.Epoch:
		r.nack(call, floor)
	case !patient:
		r.aside(call)
		return
	default:
		err := r.promiseAll(call)
		if err != nil {
			r.refuse(call, err)
			break
		}
		r.whenAll(call, b)
		return
	}
	call.Completion.Done(call)
}

// promiseAll makes the promise of a PrepareAll, and returns when what was admitted before it is durable.
func (r *Replica) promiseAll(call *message.Call) error {
	p, forRepair := call.Partition, field.IsForRepair(&call.Request)
	if r.raiseFloor(p, call.Request.Ballot); forRepair {
		r.endHolds(p)
		if !r.opts.Fence.Staged(call.Request.Ballot.Stamp.Ticks()) { // a refusal below must imply the promise too
			return errNotPromised
		}
	}
	if err := r.flush(); err != nil {
		return err
	}
	if forRepair && r.Damage(p) != damage.None {
		return damage.ErrLost
	}
	return r.scanOnce(p)
}

// errNotPromised is reported as Busy.
var errNotPromised = errors.New("replica: the store has refused the fence")

// whenAll answers a PrepareAll once the promise is durable.
func (r *Replica) whenAll(call *message.Call, b record.Ballot) {
	items := message.BeginPromised(call.Room[:0])
	t := r.leaves(call.Partition)
	for i := range t {
		st := &r.stripes[i]
		st.mu.Lock()
		sum, known := t[i].sum, t[i].known && t[i].writes == 0
		// The promise does not bind a holder.
		known = known && !r.holds.inStripe(i)
		st.mu.Unlock()
		items = message.SetPromised(items, i, sum, known)
	}
	call.Reply.Items, call.Room = items, items
	r.whenCovered(call, b)
}

// scanOnce finds out the sums that an earlier life left, if that was not done yet, and if nobody scans now: those who wait for that would take the goroutines
// that read the disk for clients. Whoever is told no sums asks again.
func (r *Replica) scanOnce(p ring.Partition) error {
	if r.Unloaded(p) {
		return nil
	}
	t, known := r.leaves(p), 0
	for i := range t {
		st := &r.stripes[i]
		st.mu.Lock()
		if t[i].known {
			known++
		}
		st.mu.Unlock()
	}
	if known >= len(t)/2 {
		return nil // the others were written to during a scan
	}
	if !r.scanning.TryLock() {
		return nil
	}
	defer r.scanning.Unlock()
	_, err := r.scan(p)
	return err
}

// flush returns when whatever was admitted before the call, by promises and epochs of then, is durable, or given up.
func (r *Replica) flush() error {
	r.sweep()
	durable := make(chan error, 1)
	r.opts.Journal.PutMeta("settled", nil, committed(func(err error) { durable <- err }))
	return <-durable
}
