package replica

import (
	"errors"
	"fmt"
	"sync"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/damage"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// A replica whose disk has lost records of a partition has broken its word: it may have acknowledged them. It answers
// Corrupt to everything about that partition until repair has brought them back. Its promises are still intact. See
// "Damaged partitions" in ../repair/DESIGN.md.

// damages orders the changes of part.damage.
type damages struct {
	mu    sync.Mutex
	found chan struct{} // capacity 1
}

func (r *Replica) watchDamage() {
	r.damages.found = make(chan struct{}, 1)
	r.storage.WatchDamage(r.noteDamage)
}

// noteDamage raises the damage of p to kind.
func (r *Replica) noteDamage(p ring.Partition, kind damage.Kind) {
	r.damages.mu.Lock()
	defer r.damages.mu.Unlock()
	if int(p) >= len(r.parts) || r.Damage(p) >= kind {
		return
	}
	r.parts[p].damage.Store(uint32(kind))
	r.opts.Confirmed.Drop(p)
	select {
	case r.damages.found <- struct{}{}:
	default:
	}
}

// Damage returns what is known to be wrong with the local records of p.
func (r *Replica) Damage(p ring.Partition) damage.Kind { return damage.Kind(r.parts[p].damage.Load()) }

func (r *Replica) hasLost(p ring.Partition) bool { return r.Damage(p) == damage.Lost }

// DamageFound receives a value when the Damage of a partition has become worse.
func (r *Replica) DamageFound() <-chan struct{} { return r.damages.found }

// servesDespiteLoss reports whether a request about a Lost partition is answered. None of these depends on its records
// being complete.
func servesDespiteLoss(q *message.Request) bool {
	repairs := (q.Kind == message.Transfer || q.Kind == message.PrepareAll) && field.IsForRepair(q)
	return repairs || q.Kind == message.Eras
}

// scanRemains is scanWhere of what is readable in a damaged partition.
func (r *Replica) scanRemains(
	p ring.Partition, after []byte, want func(key, head []byte) bool, fn func(key, enc []byte) error,
) error {
	if err := r.AwaitLoaded(p); err != nil {
		return err
	}
	return r.storage.ScanRemains(p, after, want, fn)
}

// BeginRepair stops serving p, and returns a ballot that is at least every promise that this replica has made in it.
// From now on the replica accepts nothing below that. It waits for the disk.
func (r *Replica) BeginRepair(p ring.Partition, epoch uint32) (record.Ballot, error) {
	r.noteDamage(p, damage.Lost)
	if r.sealed.Load() {
		return record.Ballot{}, errors.New("this node is sealed or hibernating")
	}
	r.endHolds(p)
	if err := r.flush(); err != nil { // the fence that covers those promises is durable afterwards
		return record.Ballot{}, err
	}
	b := record.Ballot{Epoch: epoch, Stamp: record.NewStamp(r.opts.Fence.durable.Load(), ^uint16(0))}
	r.raiseFloor(p, b)
	return b, r.AwaitLoaded(p)
}

// endHolds returns when no hold of p that was granted before the call awaits its holder, whom no promise binds.
func (r *Replica) endHolds(p ring.Partition) {
	r.holds.changing.Add(1)
	defer r.holds.changing.Add(-1)
	r.sweep()
	r.drainHolds(func(held ring.Partition) bool { return held == p })
}

// DiscardDamage gives up what cannot be read of p. It follows BeginRepair, and waits for the disk.
func (r *Replica) DiscardDamage(p ring.Partition) error { return r.storage.DiscardDamage(p) }

// Repair stores the record of an Accept in a Lost partition, or purges its key if the call has none. It obeys neither
// promises nor the purge fence. It follows BeginRepair, and may wait for the disk.
func (r *Replica) Repair(call *message.Call) {
	p, b := call.Partition, record.Ballot{}
	field.SetForRepair(&call.Request)
	if len(call.Request.Record) > 0 {
		b = record.PeekBallot(call.Request.Record)
	}
	reserved, _ := r.preload(call)
	defer r.releaseLarge(reserved)
	st := r.stripe(call.Hash)
	st.mu.Lock()
	call.Reply = message.Reply{Status: r.follows(p, call.Epoch, len(call.Key))}
	acc, readable, known := r.accepted(st, call, true)
	switch {
	case call.Reply.Status != message.OK:
	case !r.hasLost(p) || r.sealed.Load():
		call.Reply.Status = message.NotVoting
	case !known || !r.opts.Fence.Staged(b.Stamp.Ticks()):
		call.Reply.Status = message.Busy
	case b.IsZero():
		answered := r.stage(st, call, b, acc, readable)
		if st.mu.Unlock(); answered != nil {
			answered.finish()
		}
		return
	case !readable || acc.ballot.Less(b):
		r.take(st, call, b, b, acc, readable)
		return
	}
	st.mu.Unlock()
	call.Completion.Done(call)
}

// AcceptContents makes what p holds now count as complete. It follows the last Repair, and waits for the disk.
func (r *Replica) AcceptContents(p ring.Partition) error {
	if err := r.flush(); err != nil {
		return err
	}
	return r.storage.AcceptContents(p)
}

// Recheck reads all records of a damaged partition, and ends its Damage if none is corrupt or missing. The error wraps
// record.ErrCorrupt otherwise.
func (r *Replica) Recheck(p ring.Partition) error {
	kind := r.Damage(p)
	if kind == damage.None {
		return nil
	}
	if kind == damage.Lost { // a scan proves nothing before the store has logged the loss
		if err := r.flush(); err != nil {
			return err
		}
	}
	if err := r.scanWhere(p, nil, nil, func(_, _ []byte) error { return nil }); err != nil {
		return err
	}
	if kind == damage.Lost {
		r.forgetSums(p) // they describe what was written
	}
	r.damages.mu.Lock()
	defer r.damages.mu.Unlock()
	if r.storage.HasLost(p) || r.Damage(p) != kind {
		return fmt.Errorf("replica: partition %d: %w", p, damage.ErrLost)
	}
	r.parts[p].damage.Store(uint32(damage.None))
	return nil
}

// forgetDamage follows the clearing of p.
func (r *Replica) forgetDamage(p ring.Partition) {
	r.damages.mu.Lock()
	defer r.damages.mu.Unlock()
	if r.Damage(p) != damage.None && !r.storage.HasLost(p) {
		r.forgetSums(p)
		r.parts[p].damage.Store(uint32(damage.None))
	}
}

var _ damage.Replacer = (*commit)(nil)

// Frees tells the store how much the key held before the write.
func (c *commit) Frees() uint32 { return c.before }

// Replaces implements damage.Replacer.
func (c *commit) Replaces() (record.Ballot, bool) { return c.replaced, c.replacesLocal }
