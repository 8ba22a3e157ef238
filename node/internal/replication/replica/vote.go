package replica

import (
	"errors"
	"fmt"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/base/invariant"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/decision"
	"kai/node/internal/wire/arrival"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

func isCorrupt(err error) bool { return errors.Is(err, record.ErrCorrupt) }

// ConfigurationName is the Journal name of a partition's configuration.
func ConfigurationName(p ring.Partition) string { return fmt.Sprintf("configuration/%d", p) }

// promised is the promise in force for hash: never below the partition's floor.
func (r *Replica) promised(p ring.Partition, hash uint64, epoch uint32) record.Ballot {
	b, floor := r.leaves(p)[message.Leaf(hash)].promised(r.slot(hash)), r.floor(p, epoch)
	if b.Less(floor) {
		return floor
	}
	return b
}

// promise raises the promise for hash to b.
func (r *Replica) promise(p ring.Partition, hash uint64, b record.Ballot) {
	r.leaves(p)[message.Leaf(hash)].promise(r.slot(hash), b)
}

// slot is the place of hash among the promises of its leaf.
func (r *Replica) slot(hash uint64) int {
	return int(hash / message.Leaves % uint64(r.opts.PromiseSlots/message.Leaves))
}

// tooFarAhead guards the hybrid time: a ballot from a clock that runs away is not followed, unless what is promised for the key already is as far ahead, or what is
// accepted of others of its partition, which takes a quorum; or nobody else has a clock.
func (r *Replica) tooFarAhead(call *message.Call, b record.Ballot) bool {
	now, t := r.opts.Wall(), b.Stamp.Ticks()
	// The proposer may be the first node to follow a step of the clocks.
	if follows(now, 0, t) || follows(r.opts.Clock(), 0, t) {
		return false
	}
	if conf := r.opts.Configurations.Configuration(call.Partition); len(conf.Members) == 1 && len(conf.Next) == 0 {
		return false
	}
	st := r.stripe(call.Hash)
	st.mu.Lock()
	defer st.mu.Unlock()
	return !follows(now, max(r.parts[call.Partition].newest.Load(), r.promised(call.Partition, call.Hash, call.Epoch).Stamp.Ticks()), t)
}

// newestStep is how far a partition's ballots move on, in ticks, before that is noted: with each write, it would take from all messages a line that they read.
const newestStep = uint64(time.Second / record.Unit)

// prepare promises to accept nothing below call.Ballot, and tells the accepted state. The promise
// counts only once the fence above it is durable.
func (r *Replica) prepare(call *message.Call, patient bool) {
	if r.tooFarAhead(call, call.Request.Ballot) {
		r.counters.ClockRejects.Add(1)
		call.Reply.Status = message.ClockReject
		call.Completion.Done(call)
		return
	}
	st := r.stripe(call.Hash)
	st.mu.Lock()
	if h := r.holds.of(call.Hash); h != nil && !call.Hold {
		r.awaitHold(st, h, call)
		return
	}
	if p := st.pending(call.Hash); p != nil {
		r.park(st, p, call)
		return
	}
	promised := r.promised(call.Partition, call.Hash, call.Epoch)
	if call.Request.Ballot.Less(promised) {
		r.nack(call, promised)
		st.mu.Unlock()
		call.Completion.Done(call)
		return
	}
	enc, found, known, err := r.loadForPrepare(call, patient)
	call.Room = enc
	if !known {
		st.mu.Unlock()
		r.aside(call)
		return
	}
	if err != nil {
		st.mu.Unlock()
		r.refuse(call, err)
		call.Completion.Done(call)
		return
	}
	if found && r.refuseBeyondLimit(call, enc) {
		st.mu.Unlock()
		call.Completion.Done(call)
		return
	}
	if found {
		acc := record.PeekBallot(enc)
		if !acc.Less(call.Request.Ballot) {
			r.nack(call, acc)
			st.mu.Unlock()
			call.Completion.Done(call)
			return
		}
		call.Reply.Ballot, call.Reply.Record = acc, enc
	} else if enc = r.unborn(enc, call.Partition, call.Key); enc != nil {
		call.Reply.Record, call.Room = enc, enc
	}
	if call.Arrival.Known() {
		r.exchangeMarks(call, found)
	}
	if invariant.Enabled {
		r.checkPrepare(st, call)
	}
	if !call.Hold || r.grantHold(call) {
		r.promise(call.Partition, call.Hash, call.Request.Ballot)
	}
	if offered := field.KnownState(&call.Request); !offered.IsZero() && call.Reply.Ballot == offered {
		call.Reply.Record = nil
	}
	r.tellEra(call)
	st.mu.Unlock()
	r.whenCovered(call, call.Request.Ballot)
}

// loadForPrepare is load into call.Room. It leaves out the value of a state that the reply will not carry.
func (r *Replica) loadForPrepare(call *message.Call, patient bool) (enc []byte, found, known bool, err error) {
	enc = call.Room[:0]
	if offered := field.KnownState(&call.Request); !offered.IsZero() {
		if enc, _, known = r.copyHead(call, enc); known && record.PeekBallot(enc) == offered {
			return enc, true, true, nil
		}
	}
	return r.load(call.Partition, call.Hash, call.Key, enc[:0], patient)
}

// exchangeMarks adds the mark of the key's state to the reply to a prepare, and notes a delete that finds no value.
func (r *Replica) exchangeMarks(call *message.Call, found bool) {
	version := record.PeekVersion(call.Reply.Record)
	call.Replaced = r.opts.Arrivals.Get(call.Hash, version)
	if call.Arrival.Effect != arrival.Missed {
		return
	}
	dead := !found
	if found {
		dead, _ = record.Dead(call.Reply.Record, uint32(r.opts.Clock().Unix()))
	}
	if dead {
		r.opts.Arrivals.Put(call.Hash, version, call.Arrival)
	}
}

func (r *Replica) nack(call *message.Call, max record.Ballot) {
	r.counters.Nacks.Add(1)
	call.Reply = message.Reply{Status: message.Nack, Ballot: max}
}

// accept stores call.Record unless a higher ballot was promised, and makes its field.NextPromise with it.
func (r *Replica) accept(call *message.Call, patient bool) {
	b := record.PeekBallot(call.Request.Record)
	top := b
	if next := field.NextPromise(&call.Request); top.Less(next) {
		top = next
	}
	switch {
	case b.IsZero():
		call.Reply.Status = message.Invalid
		call.Completion.Done(call)
		return
	case r.tooFarAhead(call, top):
		r.counters.ClockRejects.Add(1)
		call.Reply.Status = message.ClockReject
		call.Completion.Done(call)
		return
	}
	st := r.stripe(call.Hash)
	st.mu.Lock()
	// Again, now that the stripe is held: see settle.
	if (call.Epoch != r.parts[call.Partition].serves.Load() || r.sealed.Load()) && !r.admit(call) {
		st.mu.Unlock()
		call.Completion.Done(call)
		return
	}
	h := r.holds.of(call.Hash)
	holder := h != nil && call.Hold && h.ballot == b
	// By top, because a duplicate of an earlier state may bring a promise that the holder would not keep.
	if h != nil && !holder && !top.Less(h.ballot) {
		r.awaitHold(st, h, call)
		return
	}
	promised := r.promised(call.Partition, call.Hash, call.Epoch)
	acc, readable, known := r.accepted(st, call, patient)
	if !known {
		if p := st.pending(call.Hash); p != nil {
			r.park(st, p, call)
			return
		}
		if st.mu.Unlock(); patient {
			r.refuse(call, errNotLoaded)
			call.Completion.Done(call)
			return
		}
		r.aside(call)
		return
	}
	if holder {
		defer r.endHold(call.Hash, b, placed) // unless its write is staged
		if readable {                         // what has been promised since concerns other keys
			promised = r.PurgeFence(call.Partition)
		}
	}
	switch {
	case !readable && r.hasLost(call.Partition): // overwriting would keep its tally from ever matching again
		call.Reply.Status = message.Corrupt
	case r.outdated(call):
		if !readable {
			acc.ballot = promised
		}
		r.refuseOutdated(call, acc.ballot)
	case readable && acc.ballot == b: // a duplicate: what it asks for is here, or on its way
		if p := st.pending(call.Hash); p != nil {
			r.park(st, p, call)
			return
		}
		r.promise(call.Partition, call.Hash, top)
		if !r.opts.Fence.Staged(top.Stamp.Ticks()) {
			call.Reply.Status = message.Busy
		}
		call.Held = holder
		st.mu.Unlock()
		r.whenCovered(call, top)
		return
	case b.Less(promised):
		r.nack(call, promised)
	case readable && b.Less(acc.ballot):
		r.nack(call, acc.ballot)
	case lacksValue(call) && (!readable || acc.ballot != field.TouchedState(&call.Request)):
		r.nack(call, acc.ballot) // another write has replaced the value since touch has checked it
	case decision.Untimely(call.Key, call.Request.Record):
		r.nack(call, b)
	case !r.opts.Fence.Staged(top.Stamp.Ticks()):
		call.Reply.Status = message.Busy
	default:
		r.take(st, call, top, b, acc, readable)
		return
	}
	st.mu.Unlock()
	call.Completion.Done(call)
}

// take stages the record of call at ballot b in the place of acc, and raises the promise to
// top, which is never below what is accepted. st is locked, and let go of.
func (r *Replica) take(st *stripe, call *message.Call, top, b record.Ballot, acc state, readable bool) {
	if invariant.Enabled {
		r.checkTake(st, call, b, acc)
	}
	if dead, expires := record.Dead(call.Request.Record, 0); dead || expires != 0 {
		if !r.admitMortal(call.Partition, call.Request.Record) {
			st.mu.Unlock()
			call.Reply.Status = message.Busy
			call.Completion.Done(call)
			return
		}
		part := &r.parts[call.Partition]
		bytes := int64(record.HeadLen(call.Request.Record)) + max(int64(holdsAfter(call, acc)), int64(len(call.Key)))
		part.mortalBytes.Add(bytes)
		part.mortals.Add(1)
		if acc.ballot.IsZero() {
			r.born.add(1, bytes)
		}
	}
	r.promise(call.Partition, call.Hash, top)
	if newest, t := &r.parts[call.Partition].newest, b.Stamp.Ticks(); t > newest.Load()+newestStep {
		newest.Store(t)
	}
	if !field.Unconditional.In(&call.Request) {
		r.opts.Confirmed.Doubt(call.Partition, call.Hash, b)
	}
	answered := r.stage(st, call, b, acc, readable)
	st.mu.Unlock()
	if answered != nil {
		answered.finish()
	}
}

// whenCovered answers call once the promise of top is durable.
func (r *Replica) whenCovered(call *message.Call, top record.Ballot) {
	if call.Reply.Status != message.OK || r.opts.Fence.Covers(top.Stamp.Ticks()) {
		if invariant.Enabled {
			r.checkPromised(call, top)
		}
		call.Completion.Done(call)
		return
	}
	kept := call.Keep()
	r.opts.Fence.When(top.Stamp.Ticks(), func(err error) {
		if err != nil {
			r.refuse(kept, err)
		}
		if invariant.Enabled {
			r.checkPromised(kept, top)
		}
		kept.Completion.Done(kept)
	})
}

// accepted is the newest state of the key, staged writes included. known=false: only the disk can
// tell, and this goroutine is not patient; or only the origin can; or another key with the same hash has staged
// writes. readable=false: the stored state is corrupt; an accept that is not below the promise may still replace it,
// since nothing accepted is ever above what was promised.
func (r *Replica) accepted(st *stripe, call *message.Call, patient bool) (acc state, readable, known bool) {
	if p := st.pending(call.Hash); p != nil {
		return p.newest, true, p.key == fingerprint(call.Key)
	}
	if acc.ballot, acc.holds, known = r.peekHead(call.Partition, call.Hash, call.Key); known {
		return acc, true, true
	}
	if prior, described := field.PriorState(&call.Request); described {
		sum, ok := r.leafSum(call.Partition, call.Hash)
		if ok && sum == prior.LeafSum {
			return state{prior.Ballot, prior.Holds}, true, true
		}
	}
	if !patient {
		return acc, true, false
	}
	enc, found, _, err := r.load(call.Partition, call.Hash, call.Key, nil, true)
	if err != nil {
		return state{}, false, !errors.Is(err, errNotLoaded)
	}
	if found {
		acc = state{record.PeekBallot(enc), record.Holds(call.Key, enc)}
	}
	return acc, true, true
}

// stage puts the record into the store, in the place of acc; b zero: it purges that one. st is locked, so that writes of one key reach the store in
// the order of their ballots. It returns the commit if the store answered before Put returned; the
// caller finishes it once st is unlocked.
func (r *Replica) stage(st *stripe, call *message.Call, b record.Ballot, acc state, readable bool) *commit {
	now := state{ballot: b}
	if !b.IsZero() {
		now.holds = holdsAfter(call, acc)
		r.opts.Arrivals.Put(call.Hash, record.PeekVersion(call.Request.Record), call.Arrival)
	}
	if !readable { // what is damaged was counted, if at all, as something like this
		acc.holds = now.holds
	}
	st.staged(call.Hash, call.Key, now)
	r.noteWritten(call.Partition, call.Hash)
	c := r.commits.Get().(*commit)
	c.done, c.index, c.p, c.hash, c.start = call.Completion, call.Index, call.Partition, call.Hash, call.Request.Came
	if c.start == 0 {
		c.start = clock.Now()
	}
	c.key, c.ballot, c.term = append(c.key[:0], call.Key...), b, message.Term(call.Hash, acc.ballot)
	c.change, c.lost, c.undone = message.Term(call.Hash, b)-c.term, !readable, false
	c.replaced, c.replacesLocal = acc.ballot, readable && !r.Unloaded(c.p)
	if field.IsForRepair(&call.Request) { // it brings back what the tally has already
		c.replaced, c.replacesLocal = b, true
	}
	c.before, c.after = acc.holds, now.holds
	h := r.holds.of(call.Hash)
	c.held = h != nil && call.Hold && h.ballot == b
	if c.held {
		h.state = writing
	}
	l := &r.leaves(c.p)[message.Leaf(c.hash)]
	l.writes++
	l.touched = true
	c.inPut.Store(true)
	if b.IsZero() {
		r.storage.Purge(call.Partition, call.Hash, call.Key, c)
	} else {
		r.put(call, acc, c)
	}
	if c.inPut.CompareAndSwap(true, false) {
		return nil
	}
	c.undone = c.err != nil && r.opts.Refused(c.err)
	if c.err != nil { // others may still be on their way: what is newest is theirs
		st.pending(call.Hash).newest = acc
	}
	return c
}

// park has call wait for the key's staged writes, or answers it Busy when too many wait. st is locked, and let go of.
func (r *Replica) park(st *stripe, p *pending, call *message.Call) {
	parked := p.park(call)
	st.mu.Unlock()
	if !parked {
		call.Reply.Status = message.Busy
		call.Completion.Done(call)
	}
}

// configure adopts a newer configuration: on disk first, then in memory. One at a time for each
// partition, because the last one written is the one that a restart finds.
func (r *Replica) configure(call *message.Call) {
	p, conf := call.Partition, call.Request.Configuration
	if conf.Epoch == 0 || len(conf.Members) == 0 {
		call.Reply.Status = message.Invalid
		call.Completion.Done(call)
		return
	}
	r.confMu.Lock()
	_, busy := r.adopting[p]
	_, clearing := r.cleans.running[p] // late, or by who is adopting: what comes by the next configuration must not be cleared with what was there
	busy = busy || clearing
	newer := conf.Epoch > r.opts.Configurations.Configuration(p).Epoch
	if newer && !busy {
		r.adopting[p] = struct{}{}
	}
	r.confMu.Unlock()
	if busy || !newer {
		if newer {
			call.Reply.Status = message.Busy
		}
		call.Completion.Done(call) // already there or ahead, or the sender may come again
		return
	}
	call = call.Keep()
	r.parts[p].changing.Store(true)
	if r.holds.count.Load() == 0 {
		r.storeConfiguration(call, p, conf)
		return
	}
	go func() {
		r.drainHolds(func(held ring.Partition) bool { return held == p })
		r.storeConfiguration(call, p, conf)
	}()
}

// storeConfiguration continues a configure.
func (r *Replica) storeConfiguration(call *message.Call, p ring.Partition, conf ring.Configuration) {
	r.noteMember(p, conf)
	fresh := r.newcomer(conf)
	if fresh {
		r.gate(p)
	}
	r.opts.Journal.PutMeta(ConfigurationName(p), r.opts.EncodeConfiguration(conf), committed(func(err error) {
		if !fresh || err != nil {
			r.follow(call, p, conf, fresh, err)
			return
		}
		go func() { r.follow(call, p, conf, fresh, r.clean(p, conf)) }() // it reads the disk
	}))
}

// follow ends a configure: from here on this node goes by conf, which is on the disk, unless there was an error.
func (r *Replica) follow(call *message.Call, p ring.Partition, conf ring.Configuration, gated bool, err error) {
	r.confMu.Lock()
	if err != nil {
		r.refuse(call, err)
	} else {
		if invariant.Enabled {
			r.checkAdoption(p, conf)
		}
		if r.untrackWrites(p); gated {
			r.trackWrites(p)
		}
		r.opts.Configurations.Adopt(p, conf)
		r.parts[p].serves.Store(0)
	}
	if gated {
		delete(r.cleans.running, p)
	}
	r.parts[p].changing.Store(false)
	delete(r.adopting, p)
	r.confMu.Unlock()
	call.Completion.Done(call)
}

type committed func(error)

func (f committed) Committed(err error) { f(err) }

func micros(d time.Duration) uint32 {
	return uint32(min(max(d.Microseconds(), 0), int64(^uint32(0))))
}
