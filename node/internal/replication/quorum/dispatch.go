package quorum

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/base/invariant"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/receipt"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// forward is a mutation of this session on its way through the coordinators of its partition. Only the session's
// goroutine sends it anywhere. Answers arrive on any goroutine.
type forward struct {
	s *Session
	// m belongs to a lane while local is set. Once the forward has finished, it has the result.
	m mutation
	p ring.Partition
	// stalled asks the session to try another coordinator.
	stalled atomic.Bool
	items   [receipt.TicketLen]byte

	mu     sync.Mutex
	g      *Group
	tried  mask // members of g that need not be asked
	moved  bool // a member of g follows a newer configuration
	ticket receipt.Ticket
	// unclear is the members that could not use the ticket. Once nobody has the mutation, they get it plain, without one.
	unclear mask
	plain   bool
	// slowDisks is the members that have refused for lack of a stamp: see awaitDisks.
	slowDisks mask

	legs  []*leg
	first leg // backs legs[0]
	open  int // legs without an answer
	local bool
	// doubt says that a leg has ended with an unknown outcome.
	doubt    bool
	finished bool
	// last is a final answer that waits for the local leg, or else has the Detail of the last failure.
	last record.Result
	// version is that of the round that gave the final answer, or 0 if that is not known; see ownWrite.
	version record.Version
	// oversize is what the key holds, if a coordinator has refused the mutation for its limit while another may have it.
	oversize int64
	borrowed int64 // see borrow

	voteCount voteCount
	origins   receipt.Origins // this node, while it counts votes
	// abandoned is the pool to which the answer of the only leg returns the forward, once the session is done with it.
	abandoned *sync.Pool
}

// leg is the mutation at one coordinator.
type leg struct {
	f    *forward
	to   *member
	sent time.Duration
	// version is that of the round that has answered.
	version record.Version
	// open says that it has no answer yet, and cleared that it has ended without any effect.
	open, cleared bool
	outrun        bool // see pace.Node.Outrun
	trace         legTrace
}

// newForward returns a mutation that the session keeps until the next Execute.
func (s *Session) newForward(p ring.Partition, op *record.Op, hash uint64, deadline time.Time, t trace) *forward {
	f := s.c.forwards.Get().(*forward)
	s.muts = append(s.muts, f)
	f.m = mutation{
		op: *op, hash: hash, deadline: deadline, attempts: f.m.attempts[:0], value: f.m.value[:0], done: f,
		began: s.began, trace: f.m.trace.reuse(t), arrival: s.markFor(op, hash),
	}
	f.s, f.p, f.legs, f.version = s, p, f.legs[:0], 0
	f.stalled.Store(false)
	f.abandoned = nil
	return f
}

// recycle returns a forward that has finished to the pool, as soon as nobody can answer it any more.
func (f *forward) recycle() {
	if cap(f.m.value) > keepBuffer || len(f.legs) > 1 { // with more legs, one may still answer
		return
	}
	pool := &f.s.c.forwards
	f.mu.Lock()
	awaited := len(f.legs) == 1 && f.first.open // the votes were faster
	f.s = nil
	if awaited {
		f.abandoned = pool
	}
	f.mu.Unlock()
	if !awaited {
		pool.Put(f)
	}
}

// start sends the mutation to the favoured coordinator of g outside tried.
func (f *forward) start(g *Group, tried mask, now time.Duration, inline bool) {
	if f.s.grant == 0 { // otherwise it was counted before its refusal
		f.s.c.counters.Mutations.Add(1)
	}
	f.g, f.tried, f.unclear, f.ticket, f.last = g, tried, 0, receipt.Ticket{}, record.Result{}
	f.moved, f.plain, f.doubt, f.finished, f.oversize = false, false, false, false, 0
	f.slowDisks = 0
	f.advance(now, inline)
}

// untouched reports that no coordinator has the mutation, and none has left a proposal of it. f.mu is held.
func (f *forward) untouched() bool { return f.open == 0 && !f.doubt }

// repeatable reports whether a further coordinator may get the mutation even so. f.mu is held.
func (f *forward) repeatable() bool { return f.ticket.ID != 0 || !f.m.op.Mutates() }

// advance sends the mutation to the next coordinator, or finishes it if there is none and no answer is due. It returns
// true if it should be called again in a moment, when the partition's new members are known or memory is free. With
// inline, the session has nothing else to do meanwhile.
func (f *forward) advance(now time.Duration, inline bool) (again bool) {
	c := f.s.c
	f.mu.Lock()
	if f.finished || f.local {
		f.mu.Unlock()
		return false
	}
	if len(f.legs) > 0 {
		f.follow()
	}
	if f.untouched() {
		f.tried, f.unclear = f.tried&^f.unclear, 0
	}
	late := f.late(now)
	possible, i := !late && (f.untouched() || f.repeatable()), -1
	switch {
	case f.oversize == 0:
	case f.untouched():
		f.finish(noMemory(uint64(f.oversize)))
		return false
	case possible && !f.borrow():
		f.mu.Unlock()
		return true
	}
	if possible {
		i = f.g.favoured(f.tried|c.downFor(f.g, &f.m.op), now, uint8(f.p))
	}
	if i < 0 {
		again = possible && (f.awaitDisks(now) || f.open == 0 && f.moved)
		if again || f.open > 0 {
			f.mu.Unlock()
		} else {
			f.finish(f.failure(late))
		}
		return again
	}
	l := f.addLeg(i, now)
	if i != f.g.self {
		var origins receipt.Origins
		if f.voteCount.leg == l { // a takeover asks for no votes, so that its reply tells which coordinator was faster
			origins = f.origins
		}
		f.mu.Unlock()
		f.send(l, origins, inline)
		return false
	}
	f.local, f.m.decided, f.m.ticket = true, false, f.ticket
	f.mu.Unlock()
	c.submit(f.p, &f.m, inline, f.s)
	if inline {
		f.s.flush()
	}
	return false
}

// follow changes to the partition's newest group. f.mu is held.
func (f *forward) follow() {
	_, g := f.s.c.group(f.m.hash)
	if g.conf.Epoch <= f.g.conf.Epoch {
		return
	}
	f.g, f.tried, f.unclear, f.slowDisks, f.moved = g, 0, 0, 0, false
	for _, l := range f.legs {
		if !l.cleared {
			f.tried |= g.named(l.to.id)
		}
	}
}

// addLeg books member i as the next coordinator, and prepares the ticket for it. f.mu is held.
func (f *forward) addLeg(i int, now time.Duration) *leg {
	c := f.s.c
	switch {
	case f.untouched() && i != f.g.self && !f.plain && isClientWrite(&f.m.op):
		f.ticket = c.newTicket()
	case f.untouched():
		f.ticket = receipt.Ticket{}
	case f.ticket.ID != 0:
		f.ticket.Takeover = true
		c.counters.Takeovers.Add(1)
	}
	if invariant.Enabled {
		f.checkLeg(i)
	}
	l := &f.first
	if len(f.legs) > 0 {
		l = new(leg)
		if previous := f.legs[len(f.legs)-1]; previous.open {
			previous.traceSilence()
		}
	}
	*l = leg{f: f, to: &f.g.members[i], sent: now, open: true}
	if f.untouched() {
		f.beginVoteCount(l, i, now)
	}
	f.legs, f.tried, f.open = append(f.legs, l), f.tried|1<<i, f.open+1
	f.slowDisks &^= 1 << i
	if i != f.g.self {
		l.traceBegin()
	}
	return l
}

// send forwards the mutation on l.
func (f *forward) send(l *leg, origins receipt.Origins, flush bool) {
	c, call := f.s.c, f.s.c.call()
	defer c.recycle(call)
	now := clock.Now()
	left := f.m.deadline.Sub(clock.Time(now))
	if !f.m.cutoff.IsZero() && !c.pulse.stale(now) {
		left = f.m.cutoff.Sub(clock.Time(now))
	}
	if left <= 0 { // this process did not run for a while, and the other node would take the mutation for new
		call.Reply = message.Reply{Status: message.Unreachable}
		l.Done(call)
		return
	}
	c.counters.Forwarded.Add(1)
	call.Completion = l
	call.Request = message.Request{
		Kind: message.Mutate, Partition: f.p, Epoch: f.g.conf.Epoch, Hash: f.m.hash, Key: f.m.op.Key, Op: f.m.op,
		Items: f.ticket.Append(f.items[:0]), Timeout: max(left, time.Millisecond),
		Bulk: f.s.grant > 0 && f.m.op.Kind == record.GetAndTouch, Origins: origins, Arrival: f.m.arrival,
	}
	field.SetSizeLimit(&call.Request, f.m.limit)
	field.KeepsValue.Set(&call.Request, len(origins) > 0)
	call.Trace = l.traceSend()
	r := l.to.replica
	r.Send(call)
	if flush {
		r.Flush()
	} else {
		f.s.touch(r, false)
	}
}

// Done takes the answer of another coordinator.
func (l *leg) Done(call *message.Call) {
	f, rep := l.f, &call.Reply
	f.mu.Lock()
	if f.finished {
		if l.outrun {
			l.to.pace.Answered(came(rep.Came))
		}
		l.open = false
		f.open--
		pool := f.abandoned
		f.mu.Unlock()
		if pool != nil {
			pool.Put(f)
		}
		return
	}
	c, res := f.s.c, rep.Result
	l.traceAnswer(rep.Came, rep.Status, rep.Timing)
	l.version = field.ResultVersion(rep)
	c.hear(l.version)
	p, g, newer := f.p, f.g, false
	switch {
	case rep.Status == message.OK && res.Status != record.NoStatus:
		l.to.pace.Decide(came(rep.Came))
	case field.Oversize(rep) > 0:
		res = noMemory(field.Oversize(rep))
	case !rep.Status.Refused():
		res = record.Result{Status: record.Unknown, Detail: whySilent}
	default:
		res = record.Result{Detail: res.Detail}
		newer = rep.Configuration.Epoch > g.conf.Epoch
		f.moved = f.moved || newer
		f.refusedTicket(l, rep.Status == message.ClockReject)
	}
	f.end(l, res, rep.Recorded)
	if newer {
		c.learn(p, g, rep.Configuration)
	}
}

// mutated takes the answer of the local lane.
func (f *forward) mutated(m *mutation) {
	f.mu.Lock()
	l := f.legs[len(f.legs)-1]
	f.local, l.version = false, m.version
	f.refusedTicket(l, m.unclear && m.res.Status == record.NoStatus)
	f.end(l, m.res, m.recorded)
}

// refusedTicket notes whether a leg was refused because of its ticket. f.mu is held.
func (f *forward) refusedTicket(l *leg, refused bool) {
	if refused && f.ticket.ID != 0 {
		f.plain, f.unclear = true, f.unclear|f.g.named(l.to.id)
	}
}

// end takes the outcome of a leg, which has no status if the coordinator refused. f.mu is held, and is unlocked.
func (f *forward) end(l *leg, res record.Result, recorded bool) {
	l.open = false
	f.open--
	// An answer that changed nothing is final only if nobody else can still apply the mutation.
	answered := res.Status != record.NoStatus && !undecided(res) && res.Status != record.Corrupt
	final := res.Status != record.NoStatus && res.Status != record.Unknown && f.untouched() ||
		answered && (recorded || !f.m.op.Mutates())
	switch {
	case f.last.Status != record.NoStatus: // another leg's answer has been waiting for the local one
		res, final = f.last, true
	case final && f.local:
		f.last, f.version = res, l.version
		f.last.Value = slices.Clone(res.Value)
	case final:
		f.version = l.version
		f.outrun(l)
	case res.Status == record.Unknown:
		f.doubt, f.last.Detail = true, res.Detail
	case res.Cause == record.NoMemory: // it gets the mutation again with a higher limit
		l.cleared, f.oversize = true, int64(res.Number)
		f.tried &^= f.g.named(l.to.id)
	default:
		l.cleared, f.last.Detail = true, cmp.Or(res.Detail, f.last.Detail)
		if answered { // it works, so it may get the mutation again
			f.tried &^= f.g.named(l.to.id)
		}
		if res.Detail == failedStamp.String() {
			f.slowDisks |= f.g.named(l.to.id)
		}
	}
	switch s := f.s; {
	case final && !f.local:
		f.finish(res)
	case f.open == 0 || l == f.legs[len(f.legs)-1]:
		f.stalled.Store(true)
		f.mu.Unlock()
		s.rouse()
	default:
		f.mu.Unlock()
	}
}

// outrun charges the coordinators that got the mutation before the winner, and have not answered. f.mu is held.
func (f *forward) outrun(winner *leg) {
	for _, l := range f.legs[:slices.Index(f.legs, winner)] {
		l.outrun = l.open && l.to.pace.Outrun(clock.Now())
	}
}

// failure is the result of a mutation that no coordinator has decided. f.mu is held.
func (f *forward) failure(late bool) record.Result {
	res := record.Result{Status: record.Unavailable, Detail: f.last.Detail}
	switch {
	case f.doubt:
		res.Status = record.Unknown
	case late && res.Detail == failedStamp.String(): // more helpful than the deadline
	case late:
		res.Detail = failedDeadline.String()
	case f.s.c.quorumDown(f.g, &f.m.op):
		f.s.c.counters.FailedFast.Add(1)
		res.Detail = failedDown.String()
	case res.Detail == "":
		res.Detail = record.NoQuorum.Result().Detail
	}
	if !f.doubt && !late {
		res.Cause = record.NoQuorum
	}
	return res
}

// finish gives the mutation back to its session, which may reuse it at once. f.mu is held, and is unlocked.
func (f *forward) finish(res record.Result) {
	s := f.s
	for _, l := range f.legs {
		l.traceEnd()
	}
	f.finished, f.last = true, record.Result{}
	f.endVoteCount()
	f.repay()
	f.m.keep(res)
	f.mu.Unlock()
	if s.pending.Add(-1) == 0 {
		s.rouse()
	}
}

func (s *Session) rouse() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}
