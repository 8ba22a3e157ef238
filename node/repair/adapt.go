package repair

import (
	"errors"

	"kai/node/internal/contract"
	"kai/node/internal/contract/damage"
	"kai/node/message"
	"kai/node/record"
	"kai/node/ring"
)

// This file completes what other programs pass through the released API. A member needs none of it.

// adapt fills in the functions that may be nil, and returns the local replica with all methods of its contract.
func (o *Options) adapt() (local contract.Repairable, hasHistory bool) {
	if o.Full == nil {
		o.Full = func() bool { return false }
	}
	if o.Hinted == nil {
		o.Hinted = func(ring.Partition) {}
	}
	if complete, ok := o.Local.(contract.Repairable); ok {
		return complete, true
	}
	if healable, ok := o.Local.(contract.Healable); ok {
		return narrowLocal{o.Local, healable}, false
	}
	return narrowLocal{o.Local, undamaged{}}, false
}

type narrowLocal struct {
	Local
	contract.Healable
}

// EarlierSums is not called: without a history, the leaves that differ are compared in full.
func (narrowLocal) EarlierSums(ring.Partition, int) []uint64 { return nil }

// MortalBytes leaves it to the number of writes to end a rest.
func (narrowLocal) MortalBytes(ring.Partition) int64 { return 0 }

// Born makes purging keep its ordinary pace.
func (narrowLocal) Born() (keys, bytes int64) { return 0, 0 }

// undamaged stands in for a replica that does not notice damage.
type undamaged struct{}

func (undamaged) Damage(ring.Partition) damage.Kind   { return damage.None }
func (undamaged) DamageFound() <-chan struct{}        { return nil }
func (undamaged) DiscardDamage(ring.Partition) error  { return errors.ErrUnsupported }
func (undamaged) AcceptContents(ring.Partition) error { return errors.ErrUnsupported }
func (undamaged) Recheck(ring.Partition) error        { return errors.ErrUnsupported }

func (undamaged) BeginRepair(ring.Partition, uint32) (record.Ballot, error) {
	return record.Ballot{}, errors.ErrUnsupported
}

func (undamaged) Repair(call *message.Call) {
	call.Reply = message.Reply{Status: message.Invalid}
	call.Completion.Done(call)
}
