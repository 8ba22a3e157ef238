package quorum

import (
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/base/invariant"
	"kai/node/internal/base/ring"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// readOp is one quorum read: the value from one replica, ballots from the others. It decides on
// whatever goroutine brings the deciding answer; what needs more than that (the replies differ) is
// left to the session's goroutine.
type readOp struct {
	c       *Coordinator
	pending *atomic.Int32 // of the session's segment
	wake    chan struct{}

	mu      sync.Mutex
	p       ring.Partition
	g       *Group
	key     []byte
	hash    uint64
	era     uint32
	timeout time.Duration
	asked   mask
	ok      mask
	bad     mask
	equal   bool // all positive replies so far report the same ballot
	ballot  record.Ballot
	valued  int // which member was asked for the value; -1 when it failed
	have    bool
	value   []byte // the encoded record
	trace   groupTrace
	refs    atomic.Int32
	state   readState
	corrupt mask
	stale   bool // a replica goes by another configuration
	here    bool // readHere is to come; the session's own

	meter Meter // the session's; may be nil
	size  int   // of the largest record that meter was asked for
	large bool  // the value is expected to be large

	sums      leafSums
	hedged    bool
	hedgeFrom time.Duration // see awaitsBucket
	outrun    mask          // see pace.Node.Outrun

	nearest nearestRead
}

type readState uint8

const (
	reading      readState = iota
	agreed                 // value (or absence) is decided
	differs                // the session must look closer
	failed                 // no quorum can be had
	unaffordable           // the Meter refused the value
)

func newReadOp(c *Coordinator) *readOp { return &readOp{c: c} }

// start chooses as many replicas as may be enough. The session asks them: this node's own with
// readHere, the others together with what its other reads want of them.
func (o *readOp) start(p ring.Partition, g *Group, op *record.Op, hash uint64, s *Session, nearest bool) {
	o.pending, o.wake = &s.pending, s.wake
	o.p, o.g, o.hash, o.timeout, o.era = p, g, hash, s.c.opts.Timeout, s.era
	o.key = append(o.key[:0], op.Key...) // a late retry may outlive Execute, and with it the caller's key
	o.asked, o.ok, o.bad, o.corrupt = 0, 0, 0, 0
	o.equal, o.have, o.stale, o.valued, o.state = true, false, false, -1, reading
	o.ballot = record.Ballot{}
	o.value = o.value[:0]
	o.here, o.hedged, o.sums.pending, o.sums.told, o.hedgeFrom = false, false, 0, 0, 0
	o.meter, o.size, o.large = s.meter, 0, s.large
	o.refs.Store(1)
	o.trace.reset(o.c, len(g.members))
	o.trace.trace = s.traceBegin(op)
	if o.c.quorumDown(g, op) { // the others are still asked, because they may know a newer configuration
		o.bad = o.c.downFor(g, op)
		o.asked = o.bad
		o.settle()
	}
	o.nearest = nearestRead{}
	if nearest && o.startNearest(s) {
		return
	}
	near := s.near(g)
	for !bothQuorums(g, o.asked&^o.bad) { // nobody else knows of o yet: no lock
		i, digest := o.book(near, s.began)
		if i < 0 {
			break
		}
		if i == g.self && !digest {
			o.here = true
		} else {
			s.ask(o, i, digest)
		}
	}
}

// book chooses the next member to ask, rather one in near; -1 when none is left. o.mu is held.
func (o *readOp) book(near mask, now time.Duration) (i int, digest bool) {
	i = o.g.pick(o.asked, near, o.hash>>8, now)
	if i < 0 {
		return i, false
	}
	digest = o.have || o.valued >= 0 && o.asked.has(o.valued) && !o.bad.has(o.valued)
	o.asked |= 1 << i
	o.refs.Add(1)
	if !digest {
		o.valued = i
	}
	return i, digest
}

// next is book if more is wanted, or if those asked that have not failed cannot be enough.
func (o *readOp) next(more bool) (i int, digest bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	hopeful := o.asked &^ o.bad
	if o.state != reading || !more && o.g.reads(hopeful) && o.g.writes(hopeful) {
		return -1, false
	}
	return o.book(0, clock.Now())
}

// readHere asks this node's own replica, if start chose it. now is the time, for flights; a batch of such reads takes microseconds.
func (o *readOp) readHere(now time.Duration) {
	if !o.here {
		return
	}
	// It was chosen for the value: nobody else writes to o.value, unless this is hedged.
	g := o.g
	if o.c.localEra() < o.era { // the replica must store it first
		o.send(g.self, false)
		return
	}
	s, b, enc, known := g.members[g.self].local.ReadNow(o.value[:0], o.p, g.conf.Epoch, o.hash, o.key)
	if !known {
		o.send(g.self, false)
		return
	}
	o.answeredHere(s, b, enc, now)
}

// answeredHere is apart from readHere to keep the stack small during the lookup: a get should fit into 4 KiB, or every
// idle connection keeps twice that.
func (o *readOp) answeredHere(s message.Status, b record.Ballot, enc []byte, now time.Duration) {
	o.value = enc
	alone := o.nearest.asked != 0 && o.contact(now).Covers(o.hash, b, o.nearest.began)
	o.answered(o.g.self, false, message.Answer{Status: s, Ballot: b, Record: enc, Confirmed: alone},
		o.c.localEra(), message.Timing{}, now)
	if len(enc) > keepBuffer {
		o.mu.Lock()
		if o.state == unaffordable {
			o.value = nil
		}
		o.mu.Unlock()
	}
}

// send asks member i by a message of its own, without a lock: the answer may come before it returns.
func (o *readOp) send(i int, digest bool) {
	c, call := o.c, o.c.call()
	o.mu.Lock()
	call.Request = message.Request{Kind: message.Read, Partition: o.p, Epoch: o.g.conf.Epoch, Hash: o.hash, Key: o.key,
		Era: o.era, Bulk: o.large && !digest, Timeout: o.timeout, Trace: o.trace.askAlone(i)}
	field.BallotOnly.Set(&call.Request, digest)
	if i == o.g.self && !digest && o.meter != nil && !o.large { // see Done
		field.SetSizeLimit(&call.Request, unchargedBytes)
	}
	if o.nearest.asked.has(i) {
		field.SetNearest(&call.Request)
	}
	to := o.g.members[i].replica
	o.mu.Unlock()
	call.Completion, call.Index = o, i<<1
	if digest {
		call.Index |= 1
	}
	to.Send(call) // o is not ours any more, unless the caller knows better
	c.recycle(call)
}

// Done takes the reply to a message of its own.
func (o *readOp) Done(call *message.Call) {
	rep := &call.Reply
	if size := field.Oversize(rep); size > 0 { // an unexpected large value is charged before it is read
		o.fetchLarge(call.Index>>1, int(size)+record.Overhead)
		return
	}
	a := message.Answer{Status: rep.Status, Ballot: rep.Ballot, Record: rep.Record, Confirmed: field.Confirmed(rep)}
	o.answered(call.Index>>1, call.Index&1 != 0, a, rep.LaterEra, rep.Timing, o.c.traceTime(rep))
}

// answered takes one answer, which came at now. It copies what it keeps of the encoded record, which is verified,
// or o.value itself. era is the replica's, or 0 if that is not later than the read's.
func (o *readOp) answered(i int, digest bool, a message.Answer, era uint32, t message.Timing, now time.Duration) {
	s, b, enc := a.Status, a.Ballot, a.Record
	o.mu.Lock()
	// First, because a value that the Meter refuses still shows that the replica has the session's write.
	suffices := o.state == reading && o.nearest.asked.has(i) && !digest && s == message.OK &&
		o.suffices(enc, a.Confirmed)
	if o.state == reading && !o.afford(len(enc)) {
		o.finish(unaffordable)
	}
	if o.state == reading {
		o.trace.answered(i, now, digest, s, b, t)
		o.take(i, digest, s, b, enc)
		if o.c.outdated(o.era, era, enc) {
			o.equal = false // the session reads again, in the later era
		} else if suffices {
			o.ballot, o.nearest.alone = b, true
			o.finish(agreed)
		}
	}
	o.proceed(i)
}

// proceed does what follows from the answer of member i, and drops its reference. o.mu is held, and is unlocked.
func (o *readOp) proceed(i int) {
	if o.outrun.has(i) {
		o.outrun = o.g.answered(o.outrun, 1<<i, clock.Now())
	}
	var again mask
	if o.state == reading {
		again = o.compareSums()
		o.settle()
	}
	if o.state != reading {
		again = 0
	}
	retry := o.state == reading && o.bad.has(i)
	widen := o.state == reading && o.nearest.asked != 0
	o.mu.Unlock()
	for ; again != 0; again &= again - 1 {
		o.refs.Add(1)
		o.send(again.first(), true)
		o.g.members[again.first()].replica.Flush()
	}
	for retry || widen { // a nearest read that is not decided continues as a quorum read
		more, digest := o.next(false)
		if more < 0 {
			break
		}
		o.send(more, digest)
		o.g.members[more].replica.Flush()
		retry = false
	}
	o.drop()
}

func (o *readOp) take(i int, digest bool, s message.Status, b record.Ballot, enc []byte) {
	bit := mask(1) << i
	if s != message.OK {
		o.bad |= bit
		if s == message.Corrupt {
			o.corrupt |= bit
		}
		o.stale = o.stale || s == message.WrongEpoch
		return
	}
	if o.ok == 0 {
		o.ballot = b
	} else if o.ballot != b {
		o.equal = false
	}
	o.ok |= bit
	if !digest {
		o.have, o.sums.valueOf = true, i
		if len(enc) == 0 || len(o.value) == 0 || &enc[0] != &o.value[0] {
			o.value = append(o.value[:0], enc...)
		}
	}
}

// settle sees whether the replies so far decide. o.mu is held.
func (o *readOp) settle() {
	switch {
	case !o.equal:
		o.finish(differs)
	case o.g.reads(o.ok) && o.g.writes(o.ok) && (o.have || o.ballot.IsZero()):
		// All report one ballot, and they are a write quorum: that state is chosen.
		if o.hedged {
			o.outrun = o.g.outrun(o.asked&^(o.ok|o.sums.pending|o.bad), clock.Now())
		}
		o.finish(agreed)
	case o.asked == o.g.all() && o.ok|o.sums.pending|o.bad == o.asked:
		// Among configurations a round goes between: it tells and learns them, and tries again.
		if o.g.reads(o.ok|o.sums.pending) || o.stale {
			o.finish(differs)
		} else {
			o.finish(failed)
		}
	}
}

// finish decides: state, value, ballot and corrupt never change after it, so that whoever has seen pending at 0 may read them
// without a lock.
func (o *readOp) finish(s readState) {
	if invariant.Enabled {
		o.checkDecision(s)
	}
	o.state = s
	if o.pending.Add(-1) == 0 {
		select {
		case o.wake <- struct{}{}:
		default:
		}
	}
}

// hedge asks one more replica, for the value if that is what is missing. Where all have been asked, it may be that those who have answered cannot decide: some go by
// another configuration, or none was asked for the value. The one that has not answered may be gone, so the session looks closer.
func (o *readOp) hedge(now time.Duration) {
	o.mu.Lock()
	if o.awaitsBucket(now) {
		o.mu.Unlock()
		return
	}
	if !o.have {
		o.valued = -1
	}
	slow := o.asked &^ (o.ok | o.sums.pending | o.bad)
	if o.state == reading && o.asked == o.g.all() && (o.stale || bothQuorums(o.g, o.ok|o.sums.pending)) {
		o.finish(differs)
	}
	allowed := o.state == reading && o.asked != o.g.all() &&
		(slow == 0 || o.c.mayHedge(&o.g.members[slow.first()], now, 1+o.size/hedgeBytes))
	o.hedged = o.hedged || allowed
	o.mu.Unlock()
	if !allowed {
		return
	}
	if i, digest := o.next(true); i >= 0 {
		o.c.counters.Hedges.Add(1)
		for k := range o.g.members {
			if slow.has(k) && k != o.g.self {
				o.g.members[k].link.Hedged()
			}
		}
		o.send(i, digest)
		o.g.members[i].replica.Flush()
	}
}

// expire gives up.
func (o *readOp) expire() {
	o.mu.Lock()
	if o.state == reading {
		o.trace.timedOut(o.asked&^o.bad, clock.Now())
		o.finish(failed)
	}
	o.mu.Unlock()
}

// drop lets go of one reference; the last one returns o to the pool.
func (o *readOp) drop() {
	if o.refs.Add(-1) == 0 {
		if cap(o.value) > keepBuffer {
			o.value = nil
		}
		if o.meter = nil; o.outrun != 0 {
			o.outrun = o.g.answered(o.outrun, o.outrun, clock.Now())
		}
		o.c.reads.Put(o)
	}
}
