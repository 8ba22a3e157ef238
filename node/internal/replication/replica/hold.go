package replica

import (
	"slices"
	"sync/atomic"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

const (
	// maxStripeHolds bounds the holds of a stripe, and maxHoldWaiting the bytes of all calls that wait for holds.
	maxStripeHolds = 64
	maxHoldWaiting = 16 << 20
	// waitingCall is about what a waiting call takes beside its slices.
	waitingCall = 1 << 10
	// maxHoldLife bounds the time that a holder may ask others to wait for it.
	maxHoldLife = time.Second
	// maxHeldBytes bounds the key and value of a hold whose sender has named no limit.
	maxHeldBytes = 64 << 10
	// unwantedLives is how many times as long a hold lasts if nobody waits for it.
	unwantedLives = 8
	// yieldFor is how long a key is not held again after a writer had to wait for it. Otherwise a series of batches
	// could outbid that writer until its deadline.
	yieldFor = 20 * time.Millisecond
	// holdTick is the interval at which old holds are ended.
	holdTick = 5 * time.Millisecond
)

// A hold is a promise that also keeps everybody else away from the key, until its holder has written or released it.
// See "Ordered batches" in node/internal/replication/quorum/DESIGN.md. Holds live in memory. A replica may end one at
// any time, provided that it then does not tell the holder that it was held.
type hold struct {
	hash   uint64
	ballot record.Ballot
	p      ring.Partition
	state  holdState
	// wanted says that somebody waits for the hold to end, and contended that a writer does.
	wanted, contended bool
	since             time.Duration // by clock.Now
	// age counts ticks, not time: after a pause of this process, the holder's write may be waiting to be read.
	age, life time.Duration
	waiting   []*message.Call
}

type holdState uint8

const (
	placed   holdState = iota
	writing            // the holder's write is staged, and its commit ends the hold
	yielding           // the hold has ended, and only keeps the next one away
)

// holds is the table of a replica's holds.
type holds struct {
	count    atomic.Int32 // while it is 0, no request looks further
	waiting  atomic.Int64 // bytes
	changing atomic.Int32 // the number of callers that are entering an era or ending holds for a repair
	ticking  atomic.Bool
	byStripe [stripes][]hold // guarded by the stripes' locks
}

// entry returns the table's entry for a key, or nil. Its stripe is locked.
func (t *holds) entry(hash uint64) *hold {
	if t.count.Load() == 0 {
		return nil
	}
	all := t.byStripe[hash%stripes]
	for i := range all {
		if all[i].hash == hash {
			return &all[i]
		}
	}
	return nil
}

// of returns the hold on a key, or nil. Its stripe is locked.
func (t *holds) of(hash uint64) *hold {
	if h := t.entry(hash); h != nil && h.state != yielding {
		return h
	}
	return nil
}

// inStripe reports whether any key of a stripe, which is locked, is held.
func (t *holds) inStripe(i int) bool {
	return slices.ContainsFunc(t.byStripe[i], func(h hold) bool { return h.state != yielding })
}

// end ends h, and returns the calls to resume once its stripe is unlocked. h is invalid afterwards.
func (t *holds) end(h *hold) (waiting []*message.Call) {
	waiting = h.waiting
	if h.contended {
		*h = hold{hash: h.hash, state: yielding}
		return waiting
	}
	all := &t.byStripe[h.hash%stripes]
	last := len(*all) - 1
	*h = (*all)[last]
	(*all)[last] = hold{}
	*all = (*all)[:last]
	t.count.Add(-1)
	return waiting
}

func holdLimit(call *message.Call) uint32 {
	if bytes, limited := field.SizeLimit(&call.Request); limited {
		return bytes
	}
	return maxHeldBytes
}

// refuseLarge refuses a call if its key holds more bytes than the sender takes, and reports whether it did.
func (r *Replica) refuseLarge(call *message.Call, bytes uint32) bool {
	if bytes <= holdLimit(call) {
		return false
	}
	field.SetOversize(&call.Reply, bytes)
	return true
}

// refuseLargeUnread is refuseLarge before the value is copied or read from the disk. It may miss a large one.
func (r *Replica) refuseLargeUnread(call *message.Call, patient bool) bool {
	if int(call.Partition) >= len(r.parts) {
		return false
	}
	if offered := field.KnownState(&call.Request); !offered.IsZero() { // its value would be neither read nor sent
		if b, _, known := r.peekHead(call.Partition, call.Hash, call.Key); !known || b == offered {
			return false
		}
	}
	_, bytes, known := r.storage.PeekBallot(call.Partition, call.Hash, call.Key)
	if patient && !known {
		r.counters.DiskReads.Add(1)
		bytes = uint32(r.storage.Preload(call.Partition, call.Hash, call.Key, int(holdLimit(call))))
	}
	return r.refuseLarge(call, bytes)
}

// grantHold holds the key of a prepare whose reply is filled, or turns that into a refusal. Its stripe is locked.
func (r *Replica) grantHold(call *message.Call) bool {
	if enc := call.Reply.Record; len(enc) > 0 && r.refuseLarge(call, record.Holds(call.Key, enc)) {
		return false
	}
	if !r.placeHold(call) {
		call.Reply = message.Reply{Status: message.Busy}
		return false
	}
	return true
}

// placeHold holds the key of a prepare, unless that would take any waiting. Its stripe is locked.
func (r *Replica) placeHold(call *message.Call) bool {
	t, part := &r.holds, &r.parts[call.Partition]
	all := &t.byStripe[call.Hash%stripes]
	if len(*all) >= maxStripeHolds || t.entry(call.Hash) != nil {
		return false
	}
	// Counted first: whoever begins a change either sees the count, or is seen here.
	t.count.Add(1)
	if t.changing.Load() != 0 || part.changing.Load() || call.Epoch != part.serves.Load() || call.Era < r.Era() {
		t.count.Add(-1)
		return false
	}
	*all = append(*all, hold{
		hash: call.Hash, ballot: call.Request.Ballot, p: call.Partition,
		since: clock.Now(), life: min(call.Timeout, maxHoldLife),
	})
	r.watchHolds()
	return true
}

// awaitHold makes call wait for h, or answers it Busy. st is locked, and is unlocked.
func (r *Replica) awaitHold(st *stripe, h *hold, call *message.Call) {
	bytes := int64(waitingCall + brought(call))
	waits := !call.InMemory && r.holds.waiting.Load()+bytes <= maxHoldWaiting
	if waits {
		r.holds.waiting.Add(bytes)
		kept := call.Keep()
		if kept.Request.Came == 0 {
			kept.Request.Came = clock.Now()
		}
		h.waiting, h.wanted, h.contended = append(h.waiting, kept), true, h.contended || proposal(call.Kind)
	}
	st.mu.Unlock()
	if !waits {
		call.Reply = message.Reply{Status: message.Busy}
		call.Completion.Done(call)
	}
}

func (r *Replica) resume(waiting []*message.Call) {
	for _, call := range waiting {
		r.holds.waiting.Add(-int64(waitingCall + brought(call)))
		r.Send(call)
	}
}

// readAwaitsHold reports whether a read of the key has to wait, and then takes care of call. Holds that were placed
// after the read arrived do not concern it, so a read of several keys cannot wait forever.
func (r *Replica) readAwaitsHold(call *message.Call, hash uint64) bool {
	if r.holds.count.Load() == 0 {
		return false
	}
	st := r.stripe(hash)
	st.mu.Lock()
	h := r.holds.of(hash)
	if h == nil || call.Request.Came != 0 && call.Request.Came < h.since {
		st.mu.Unlock()
		return false
	}
	r.awaitHold(st, h, call)
	return true
}

// isHeld reports whether a read of the key would have to wait.
func (r *Replica) isHeld(hash uint64) bool {
	if r.holds.count.Load() == 0 {
		return false
	}
	st := r.stripe(hash)
	st.mu.Lock()
	defer st.mu.Unlock()
	return r.holds.of(hash) != nil
}

// endHold ends the hold at ballot b if it is in the given state, and reports whether it was.
func (r *Replica) endHold(hash uint64, b record.Ballot, state holdState) bool {
	st := r.stripe(hash)
	st.mu.Lock()
	h := r.holds.of(hash)
	if h == nil || h.ballot != b || h.state != state {
		st.mu.Unlock()
		return false
	}
	waiting := r.holds.end(h)
	st.mu.Unlock()
	r.resume(waiting)
	return true
}

// watchHolds makes sure that tickHolds runs soon.
func (r *Replica) watchHolds() {
	if !r.holds.ticking.Load() && r.holds.ticking.CompareAndSwap(false, true) {
		time.AfterFunc(holdTick, r.tickHolds)
	}
}

// tickHolds ends the holds whose holders have been silent for too long.
func (r *Replica) tickHolds() {
	t := &r.holds
	t.ticking.Store(false)
	var waiting []*message.Call
	for i := range stripes {
		r.stripes[i].mu.Lock()
		for k := len(t.byStripe[i]) - 1; k >= 0; k-- {
			h := &t.byStripe[i][k]
			switch h.age += holdTick; {
			case h.state == yielding && h.age > yieldFor,
				h.state == placed && h.age > h.life && (h.wanted || h.age > unwantedLives*h.life):
				waiting = append(waiting, t.end(h)...)
			}
		}
		r.stripes[i].mu.Unlock()
	}
	if t.count.Load() != 0 {
		r.watchHolds()
	}
	r.resume(waiting)
}

// drainHolds returns when no hold that affected selects awaits its holder. The caller has stopped new ones.
func (r *Replica) drainHolds(affected func(ring.Partition) bool) {
	for r.holds.count.Load() != 0 {
		left := false
		for i := range stripes {
			r.stripes[i].mu.Lock()
			for k := range r.holds.byStripe[i] {
				if h := &r.holds.byStripe[i][k]; h.state == placed && affected(h.p) {
					h.wanted, left = true, true
				}
			}
			r.stripes[i].mu.Unlock()
		}
		if !left {
			return
		}
		time.Sleep(time.Millisecond)
	}
}
