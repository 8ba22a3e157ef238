package quorum

import (
	"cmp"
	"sync/atomic"
	"time"

	"kai/node/clock"
	"kai/node/flight"
	"kai/node/message"
	"kai/node/record"
	"kai/node/ring"
)

// forward is a mutation of this session: decided here, or by a coordinator that is a replica.
type forward struct {
	s     *Session
	m     mutation
	sent  time.Duration
	span  uint64
	p     ring.Partition
	g     *Group
	tried mask
	moved bool // a member of g goes by a newer configuration, without it
	// refused: nobody has it, and nothing was done. Whoever sets it lets go of the forward.
	refused atomic.Bool
}

// mutate starts a mutation at the favoured coordinator of its partition outside tried.
func (s *Session) mutate(
	p ring.Partition, g *Group, op *record.Op, hash uint64, deadline time.Time, alone bool, tried mask,
	context flight.Context,
) *forward {
	s.c.counters.Mutations.Add(1)
	f := s.c.forwards.Get().(*forward)
	s.muts = append(s.muts, f)
	f.m = mutation{op: *op, hash: hash, deadline: deadline, attempts: f.m.attempts[:0], value: f.m.value[:0], done: f,
		began: s.began, context: context, steps: f.m.steps[:0]}
	f.s, f.p, f.g, f.tried, f.moved = s, p, g, tried, false
	f.dispatch(alone)
	return f
}

// dispatch sends the mutation to the next coordinator in line; false when none is left.
func (f *forward) dispatch(inline bool) bool {
	i := f.g.favoured(f.tried)
	if i < 0 {
		f.m.decide(record.Result{Status: record.Unavailable, Detail: cmp.Or(f.m.res.Detail, "no replica of the partition can be reached")})
		return false
	}
	f.tried |= 1 << i
	c := f.s.c
	if i == f.g.self {
		c.submit(f.p, &f.m, inline, f.s)
		if inline {
			f.s.flush()
		}
		return true
	}
	left := time.Until(f.m.deadline)
	if left <= 0 { // this process did not run for a while, and the other node would take it for new
		f.m.decide(record.Result{Status: record.Unavailable, Detail: failedDeadline.String()})
		return false
	}
	c.counters.Forwarded.Add(1)
	call := c.call()
	call.Completion, call.Index = f, i
	call.Request = message.Request{Kind: message.Mutate, Partition: f.p, Epoch: f.g.conf.Epoch, Hash: f.m.hash,
		Key: f.m.op.Key, Op: f.m.op, Timeout: max(left, time.Millisecond)}
	if c.opts.Flights != nil {
		if f.m.context == (flight.Context{}) {
			f.m.context = flight.NewContext()
		}
		f.sent = f.m.began
		if f.tried != 1<<i { // not the first one
			f.sent = clock.Now()
		}
		if f.s.caller == nil {
			f.m.context.MarkInternal()
		}
		f.s.spans++
		f.span = flight.SpanIn(f.s.batchID(), f.s.spans)
		call.Trace = f.m.context.From(f.span)
	}
	r := f.g.members[i].replica
	r.Send(call)
	c.recycle(call)
	if inline {
		r.Flush()
	} else {
		f.s.touch(r, false)
	}
	return true
}

// Done takes the answer of another coordinator. Once decided, f may be in use again.
func (f *forward) Done(call *message.Call) {
	rep := &call.Reply
	if c := f.s.c; c.opts.Flights != nil && len(f.m.steps) < MaxSteps {
		f.m.steps = append(f.m.steps, flight.Step{Node: f.g.members[call.Index].id, Kind: message.Mutate, Sent: f.sent - f.m.began, Span: f.span,
			Answer: flight.Answer{At: max(came(rep.Came)-f.m.began, 1), Timing: rep.Timing, Status: rep.Status}})
	}
	switch {
	case rep.Status == message.OK && rep.Result.Status != record.NoStatus:
		f.m.decide(rep.Result)
	case rep.Status.Refused():
		if rep.Configuration.Epoch > f.g.conf.Epoch {
			f.moved = true
			f.s.c.learn(f.p, f.g, rep.Configuration)
		}
		f.m.decide(record.Result{Detail: rep.Result.Detail}) // nothing was done: see again
	default:
		f.m.decide(record.Result{Status: record.Unknown, Detail: "the coordinator did not answer"})
	}
}

// mutated implements the lane's callback. What was refused is still pending: see again.
func (f *forward) mutated(*mutation) {
	s := f.s // f may be in use again as soon as the session knows
	if f.m.res.Status == record.NoStatus {
		f.refused.Store(true)
	} else if s.pending.Add(-1) != 0 {
		return
	}
	s.rouse()
}

func (s *Session) rouse() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// again has those mutations that were refused tried by the next coordinators in line. It does not wait for the others of the segment, which may take until the deadline.
func (s *Session) again(muts []*forward, deadline time.Time) {
	late, early := !time.Now().Before(deadline), false
	for _, f := range muts {
		if !f.refused.Load() {
			continue
		}
		if _, g := s.c.group(f.m.hash); g.conf.Epoch > f.g.conf.Epoch {
			f.g, f.tried, f.moved = g, 0, false
		}
		if !late && f.moved && f.g.favoured(f.tried) < 0 { // the new members are known in a moment
			early = true
			continue
		}
		f.refused.Store(false)
		if late {
			f.m.decide(record.Result{Status: record.Unavailable, Detail: failedDeadline.String()})
			continue
		}
		f.m.decided = false
		f.dispatch(s.pending.Load() == 1)
	}
	s.flush()
	if early {
		time.Sleep(minBackoff)
		s.rouse()
	}
}
