package replica

import (
	"encoding/binary"
	"errors"
	"math"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// encode returns the stored form of the fence: its ticks, the era, and two zero bytes that belong to the format.
// OpenFence also reads the shorter forms of earlier releases. f.mu is held.
func (f *Fence) encode(ticks uint64) []byte {
	b := binary.LittleEndian.AppendUint64(nil, ticks)
	return append(binary.LittleEndian.AppendUint32(b, f.stagedEra), 0, 0)
}

var errSealed = errors.New("replica: sealed")

// raiseEra returns once the node's durable era is at least era. It returns errSealed instead if sealed says so;
// otherwise latestEra reports era from then on.
func (f *Fence) raiseEra(era uint32, sealed func() bool) error {
	f.raising <- struct{}{}
	defer func() { <-f.raising }()
	if era <= f.era.Load() {
		return nil
	}
	durable := make(chan error, 1)
	f.mu.Lock()
	if sealed() {
		f.mu.Unlock()
		return errSealed
	}
	f.stagedEra = max(f.stagedEra, era)
	value := f.encode(max(f.staged, f.durable.Load()))
	f.journal.PutMeta(fenceName, value, committed(func(err error) { durable <- err }))
	f.mu.Unlock()
	err := <-durable
	if err == nil {
		f.era.Store(era)
	}
	return err
}

// latestEra includes an era that is still on its way to the disk.
func (f *Fence) latestEra() uint32 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return min(max(f.stagedEra, f.era.Load()), f.eraLimit.Load())
}

// Era is the latest era that this node has stored, within the limit; see record.Flushed.
func (r *Replica) Era() uint32 { return min(r.opts.Fence.era.Load(), r.opts.Fence.eraLimit.Load()) }

// LimitEra makes the replica refuse requests of eras after limit, and leave such an era if it has entered one.
func (r *Replica) LimitEra(limit uint32) {
	if f := r.opts.Fence; f.eraLimit.Swap(limit) == math.MaxUint32 {
		f.mu.Lock()
		defer f.mu.Unlock()
		// If this write fails, the next reservation marks the fence.
		f.journal.PutMeta(fenceName, f.encode(max(f.staged, f.durable.Load())), committed(func(error) {}))
	}
}

// enterEra stores the era of call, which is later than this node's. If it returns false, call is or will be answered.
//
// Entering an era removes values, so a sealed replica refuses it like a write. Otherwise a flush could be acknowledged
// after the last snapshot of a cluster was taken.
func (r *Replica) enterEra(call *message.Call, patient bool) bool {
	switch {
	case !r.voting.Load():
		return true // admit refuses it
	case call.Era > r.opts.Fence.eraLimit.Load():
		call.Reply = message.Reply{Status: message.NotVoting}
		call.Completion.Done(call)
		return false
	case !patient:
		r.aside(call)
		return false
	}
	r.holds.changing.Add(1)
	r.drainHolds(func(ring.Partition) bool { return true })
	err := r.opts.Fence.raiseEra(call.Era, r.sealed.Load)
	r.holds.changing.Add(-1)
	call.Reply = message.Reply{Status: message.NotVoting}
	switch {
	case err == nil, errors.Is(err, errSealed) && call.Kind == message.Eras:
		return true
	case !errors.Is(err, errSealed):
		r.refuse(call, err)
	}
	call.Completion.Done(call)
	return false
}

// tellEra adds this node's era to a reply if the sender's is earlier. Call it after the state was read: a record that
// came after a flush must not be reported with the era from before.
func (r *Replica) tellEra(call *message.Call) {
	era := r.Era()
	if call.Kind == message.Eras {
		era = r.opts.Fence.latestEra()
	}
	if era > call.Era {
		call.LaterEra = era
	}
}

// outdated reports whether an accept is a proposal of an earlier era.
func (r *Replica) outdated(call *message.Call) bool {
	return call.Era < r.Era() && !call.Copied
}

// refuseOutdated answers such an accept with an upper bound of the ballots that this replica has ever accepted for
// the key. If that is below the proposal's, no operation of the earlier era can ever find the proposal here.
func (r *Replica) refuseOutdated(call *message.Call, accepted record.Ballot) {
	if purged := r.PurgeFence(call.Partition); accepted.Less(purged) {
		accepted = purged
	}
	r.nack(call, accepted)
	r.tellEra(call)
}
