package quorum

import (
	"math"
	"sync"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/base/invariant"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/receipt"
	"kai/node/internal/wire/arrival"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// round is one message to every member of a group and what came back of it. One goroutine runs it
// and waits; replies arrive on any. It goes back to the pool when the last reply is in.
type round struct {
	c     *Coordinator
	wake  chan struct{} // capacity 1
	timer *time.Timer
	guard *time.Timer // calls expired; for express rounds

	mu      sync.Mutex
	p       ring.Partition
	g       *Group
	enough  func(*Group, mask) bool // nil: it waits for all answers, whatever they are
	waiting bool                    // run has not returned; later replies only count towards refs
	refs    int

	ok, refused, nacked, failed, corrupt mask
	max                                  record.Ballot // highest accepted ballot reported
	atMax                                mask          // who reported it
	state                                []byte        // encoded record at max; empty if never written
	replaced                             arrival.Mark  // of that state, if a member remembers it
	outbidBy                             record.Ballot // the highest ballot of a refusal
	clockRejected                        mask
	beyond                               mask // of nacked: who promised what this node's stamps will not reach
	full                                 mask // of refused: whose disk is full
	busy                                 mask // of refused: who may take it in a moment
	otherEpoch                           mask // of refused: who follows another configuration

	era        uint32
	outdated   mask          // of refused: who is in a later era
	outdatedAt record.Ballot // the highest ballot that those reported
	outdatedBy uint32        // the earliest of their eras

	trace   groupTrace
	kind    message.Kind
	began   time.Duration // by clock.Now
	timeout time.Duration
	heard   time.Duration // when the last reply came that was waited for

	express express // l is nil unless the round is one

	// key is that of an Accept, if there is a Hinter: see missed. acked is who accepted it, those included
	// whose answer came when nobody waited any more.
	key   []byte
	acked mask
	// proposed is the ballot of an Accept. rivalled says that a member has refused it for a rival's, however late.
	proposed record.Ballot
	rivalled bool
	value    valueAtOrigin // of an Accept

	outrun mask // see pace.Node.Outrun
	judged bool // outrun has been set

	// Of an ordered batch:
	hold    record.Ballot // of the holds that the round places; key is set too
	holders mask          // unless 0, only these count, and only if they still held the key
	wanted  mask          // whose answers it waits for even when it has enough

	ignored mask // whose answers do not count: see readAround

	size uint64 // of the largest value that a member has refused for the request's limit
}

func allocateRound(c *Coordinator) *round {
	r := &round{c: c, wake: make(chan struct{}, 1), timer: time.NewTimer(time.Hour)}
	r.timer.Stop()
	r.guard = time.AfterFunc(time.Hour, r.expired)
	r.guard.Stop()
	return r
}

func readQuorum(g *Group, m mask) bool  { return g.reads(m) }
func writeQuorum(g *Group, m mask) bool { return g.writes(m) }
func bothQuorums(g *Group, m mask) bool { return g.reads(m) && g.writes(m) }

// round sends req to all members of g and returns when the positive answers are enough, when they
// cannot become enough, or at the timeout; if enough is nil, when all have answered. The caller calls release when it has read the results.
func (c *Coordinator) round(
	p ring.Partition, g *Group, req *message.Request, enough func(*Group, mask) bool, timeout time.Duration, t trace,
) *round {
	r := c.newRound(p, g, req, enough, timeout, t)
	r.run(req)
	r.close()
	return r
}

// run sends req, waits until the round is decided or has timed out, and reports whether it is won.
func (r *round) run(req *message.Request) bool {
	r.send(req, nil)
	// The fraction keeps rounds that began together from ending at one instant: a simulation could not
	// repeat whose turn is first.
	return r.await(r.began + req.Timeout + time.Duration(req.Hash%1000))
}

// newRound returns a round that has asked nobody yet, and completes req for it.
func (c *Coordinator) newRound(
	p ring.Partition, g *Group, req *message.Request, enough func(*Group, mask) bool, timeout time.Duration,
	t trace,
) *round {
	r := c.rounds.Get().(*round)
	r.reset(p, g, enough, req.Kind, clock.Now(), timeout)
	r.trace.trace, r.era = t, req.Era
	if req.Kind == message.Accept {
		r.keep(req.Key)
		r.proposed = record.PeekBallot(req.Record)
	}
	req.Partition, req.Epoch, req.Timeout, req.Came = p, g.conf.Epoch, timeout, r.began
	return r
}

// send asks all members. s, if not nil, flushes the links later.
func (r *round) send(req *message.Request, s *Session) {
	g, call := r.g, r.c.call()
	call.Request = *req
	// The network first, so that the peers work while this node does.
	for i := range g.members {
		if i != g.self {
			r.ask(call, i)
		}
	}
	for i, m := range g.members {
		if s != nil {
			s.touch(m.replica, i == g.self)
		} else if i != g.self {
			m.replica.Flush()
		}
	}
	if g.self >= 0 {
		r.ask(call, g.self)
	}
	r.c.recycle(call)
}

// ask sends member i the request of call. Only the members that are to vote get its origins.
func (r *round) ask(call *message.Call, i int) {
	call.Trace = r.trace.ask(i)
	call.Completion, call.Index = r, i
	origins := receipt.Origins(call.Origins)
	if !mask(origins.Voters()).has(i) {
		call.Origins = nil
	}
	if i == r.g.self {
		r.c.Watch(call)
	}
	if r.value.ticket != 0 && r.value.member == i {
		r.askWithoutValue(call)
	} else {
		r.g.members[i].replica.Send(call)
	}
	call.Origins = origins
}

// askWithoutValue sends an accept to the member that has its value.
func (r *round) askWithoutValue(call *message.Call) {
	short := r.c.call()
	defer r.c.recycle(short)
	short.Request, short.Completion, short.Index = call.Request, call.Completion, call.Index
	field.SetValueOfTicket(&short.Request, r.value.ticket)
	r.g.members[call.Index].replica.Send(short)
}

// unsent returns those of the other members just asked that are Busy already: their links have refused the request.
func (r *round) unsent(asked mask) mask {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.g.self >= 0 {
		asked &^= 1 << r.g.self
	}
	return r.busy & asked
}

// resend asks members again whose links have refused req, and reports whether the round needed that.
func (r *round) resend(req *message.Request, members mask, s *Session) bool {
	r.mu.Lock()
	needed := !r.won() && r.enough(r.g, r.ok|members|r.g.all()&^r.answered())
	if needed {
		r.refused, r.busy, r.refs = r.refused&^members, r.busy&^members, r.refs+members.count()
	}
	r.mu.Unlock()
	if !needed {
		return false
	}
	call := r.c.call()
	defer r.c.recycle(call)
	call.Request = *req
	for i, m := range r.g.members {
		if members.has(i) {
			r.ask(call, i)
			s.touch(m.replica, false)
		}
	}
	return true
}

func (r *round) reset(p ring.Partition, g *Group, enough func(*Group, mask) bool, kind message.Kind, now, timeout time.Duration) {
	n := len(g.members)
	r.kind = kind
	r.trace.reset(r.c, n)
	r.began, r.heard, r.timeout = now, 0, timeout
	select {
	case <-r.wake:
	default:
	}
	r.p, r.g, r.enough = p, g, enough
	r.waiting, r.refs = true, n+1
	r.express = express{}
	r.ok, r.refused, r.nacked, r.failed, r.corrupt, r.clockRejected, r.beyond, r.full = 0, 0, 0, 0, 0, 0, 0, 0
	r.max, r.atMax, r.outbidBy = record.Ballot{}, 0, record.Ballot{}
	r.outdated, r.outdatedAt, r.outdatedBy = 0, record.Ballot{}, math.MaxUint32
	r.key, r.acked, r.replaced = r.key[:0], 0, arrival.Mark{}
	r.proposed, r.rivalled, r.value = record.Ballot{}, false, valueAtOrigin{}
	r.busy, r.otherEpoch, r.ignored = 0, 0, 0
	r.judged, r.hold, r.holders, r.wanted, r.size = false, record.Ballot{}, 0, 0, 0
	if cap(r.state) > keepBuffer {
		r.state = nil
	}
	r.state = r.state[:0]
}

// keepBuffer is the largest buffer worth keeping in a pool.
const keepBuffer = 64 << 10

// await blocks until the round is decided or the time has come, and reports whether it is won. Later replies still
// count, until close.
func (r *round) await(until time.Duration) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.decided() {
		return r.enough != nil && r.won()
	}
	r.timer.Reset(until - clock.Now())
	r.hurry()
	for expired := false; !expired && !r.decided(); {
		r.mu.Unlock()
		select {
		case <-r.wake:
		case <-r.timer.C:
			expired = true
		}
		r.mu.Lock()
	}
	return r.enough != nil && r.won()
}

// awaitPrompt is await for all members that are not known to be sick, once the round is won. A member counts as sick
// once it has lagged for the given time.
func (r *round) awaitPrompt(now, lag time.Duration) {
	r.mu.Lock()
	r.wanted = r.g.prompt(now, lag)
	r.mu.Unlock()
	r.await(now + lag)
}

// close makes the results final.
func (r *round) close() {
	r.mu.Lock()
	r.waiting = false
	r.timer.Stop()
	r.mu.Unlock()
}

// patience is how many times as long as the last answer has taken a round waits for others, once those that have answered are enough for the next round, at a higher
// ballot. The others may hang.
const patience = 4

// hurry has a round end sooner that is not decided, and that a refusal may have spoiled. Who has promised what no ballot of here will reach refuses the next one, too. r.mu is held.
func (r *round) hurry() {
	spoiled := r.nacked&^r.beyond | r.otherEpoch
	switch {
	case !r.hold.IsZero(): // giving up is cheap, and the batch's other keys are held meanwhile
		spoiled = r.nacked | r.refused
	case r.kind != message.Accept: // see takeOutdated
		spoiled |= r.outdated
		if r.size != 0 { // they answer once the limit is raised
			spoiled |= r.busy
		}
	}
	if spoiled == 0 || r.enough == nil || r.wanted|r.holders != 0 || !r.enough(r.g, r.ok|spoiled) {
		return
	}
	took := clock.Now() - r.began
	left := min(max(patience*took, minHedge), r.timeout) - took
	if r.express.l == nil {
		r.timer.Reset(left)
	} else if r.guard.Stop() { // else it is about to end
		r.guard.Reset(left)
	}
}

// decided reports that waiting longer cannot change the outcome. r.mu is held.
func (r *round) decided() bool {
	bad := r.refused | r.nacked | r.failed | r.corrupt
	if r.enough == nil {
		return r.ok|bad == r.g.all()
	}
	if r.enough(r.g, r.ok) {
		return r.wanted&^(r.ok|bad) == 0
	}
	if r.enough(r.g, r.g.all()&^bad) {
		return false
	}
	if r.full != 0 && r.g.selfInNext()&^r.answered() != 0 { // see replacedCopy
		return false
	}
	// Where disks are full, the last answer is worth the wait: only if all refuse, the client hears that its write was not applied.
	return r.full == 0 || r.ok|r.failed|r.corrupt != 0 || bad == r.g.all()
}

// Done takes one reply.
func (r *round) Done(call *message.Call) {
	r.mu.Lock()
	var learn, configure, finish bool
	var conf ring.Configuration
	if r.waiting {
		r.take(call)
		if !r.judged && r.enough != nil && r.won() {
			r.judged, r.outrun = true, r.g.outrun(r.g.all()&^r.answered(), came(call.Reply.Came))
		}
		if call.Reply.Status == message.WrongEpoch {
			conf = call.Reply.Configuration
			learn, configure = conf.Epoch > r.g.conf.Epoch, conf.Epoch < r.g.conf.Epoch
		}
		switch {
		case !r.decided():
			r.hurry()
		case r.express.l == nil:
			select {
			case r.wake <- struct{}{}:
			default:
			}
		case !r.express.sending:
			r.waiting, finish = false, true
		}
	}
	p, g, i := r.p, r.g, call.Index
	if call.Reply.Status == message.OK {
		r.acked |= 1 << i
	}
	if call.Reply.Status == message.Nack && r.kind == message.Accept {
		r.rivalled = r.c.noteRefusal(p, &g.members[i], call.Reply.Ballot.Stamp) || r.rivalled
	}
	if r.outrun.has(i) {
		r.outrun = g.answered(r.outrun, 1<<i, came(call.Reply.Came))
	}
	// A hold that is confirmed late counts for nothing, and the batch may have released the key already.
	if s := call.Reply.Status; !r.hold.IsZero() && (s == message.TimedOut || s == message.OK && !r.waiting) {
		r.mu.Unlock()
		r.c.release(p, g, 1<<i, r.key, r.hold, nil)
		r.mu.Lock()
	}
	if finish {
		r.mu.Unlock()
		r.arrive()
		r.mu.Lock()
	}
	r.drop()
	if learn {
		r.c.learn(p, g, conf)
	}
	if configure {
		r.c.configure(p, g, i)
	}
}

func (r *round) take(call *message.Call) {
	bit := mask(1) << call.Index
	rep := &call.Reply
	r.heard = came(rep.Came)
	r.trace.answered(call.Index, r.heard, false, rep.Status, rep.Ballot, rep.Timing)
	if r.takeOutdated(bit, rep) {
		return
	}
	if r.ignored&bit != 0 {
		r.failed |= bit
		return
	}
	if rep.Status == message.OK && r.holders != 0 && !(rep.Held && r.holders&bit != 0) {
		r.failed |= bit
		return
	}
	switch rep.Status {
	case message.OK:
		if invariant.Enabled {
			r.checkEra(rep)
		}
		r.ok |= bit
		r.c.opts.Stamps.Observe(r.p, rep.Ballot.Stamp)
		switch c := rep.Ballot.Compare(r.max); {
		case c > 0:
			r.max, r.atMax, r.replaced = rep.Ballot, bit, rep.Replaced
			r.state = append(r.state[:0], rep.Record...)
		case c == 0:
			r.atMax |= bit
			r.replaced = r.c.opts.Clocks.Last(r.replaced, rep.Replaced)
			if rep.Ballot.IsZero() && record.PeekFloor(rep.Record) > record.PeekFloor(r.state) {
				r.state = append(r.state[:0], rep.Record...) // nothing, but of an age: see replica's unborn
			}
		}
	case message.Nack:
		r.nacked |= bit
		if r.outbidBy.Less(rep.Ballot) {
			r.outbidBy = rep.Ballot
		}
		if !r.c.opts.Stamps.Observe(r.p, rep.Ballot.Stamp) {
			r.beyond |= bit
		}
	case message.Corrupt:
		r.corrupt |= bit
	case message.TimedOut:
		r.failed |= bit
	default:
		r.refused |= bit
		switch {
		case rep.Status == message.ClockReject:
			r.clockRejected |= bit
		case rep.Status == message.WrongEpoch:
			r.otherEpoch |= bit
		case rep.NoRoom():
			r.full |= bit
		case rep.Status == message.Busy:
			r.busy |= bit
			r.size = max(r.size, field.Oversize(rep))
		}
	}
}

// answered is the members whose answers were taken.
func (r *round) answered() mask { return r.ok | r.refused | r.nacked | r.failed | r.corrupt }

// won reports that enough positive answers came.
func (r *round) won() bool { return r.enough(r.g, r.ok) }

// harmless reports that certainly no member took the request, so that it cannot surface later.
func (r *round) harmless() bool { return r.refused|r.nacked == r.g.all() }

// release gives the round back; its results must not be used any more.
func (r *round) release() {
	r.mu.Lock()
	r.drop()
}

// drop lets go of one reference. r.mu is held, and let go of.
func (r *round) drop() {
	r.refs--
	if invariant.Enabled {
		r.checkReferences()
	}
	last := r.refs == 0
	r.mu.Unlock()
	if last {
		if len(r.key) > 0 && r.kind == message.Accept && r.acked != r.g.all() {
			r.missed()
		}
		if r.rivalled && r.won() { // the proposer reports a round that it has lost
			r.c.refusedWide(r.p, r.g, r.proposed)
		}
		r.c.rounds.Put(r)
	}
}

// came returns at, which is when a message arrived, or the present time if that is not known.
func came(at time.Duration) time.Duration {
	if at != 0 {
		return at
	}
	return clock.Now()
}
