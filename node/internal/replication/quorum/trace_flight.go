package quorum

import (
	"slices"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
	"kai/node/internal/wire/flight"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// This file builds flights from what trace.go has recorded. Only that file calls it.

// refused reports whether any member has answered with a refusal.
func (t *groupTrace) refused() bool {
	for i := range t.answers {
		if s := t.answers[i].Status; s != 0 && s != message.OK {
			return true
		}
	}
	return false
}

// steps appends the answers of the asked members to the steps of a request that began at began. sent is when they were
// asked, unless an answer has a time of its own.
func (t *groupTrace) steps(
	to []flight.Step, g *Group, kind message.Kind, asked mask, sent, began time.Duration,
) []flight.Step {
	a := t.answers
	to = slices.Grow(to, min(len(a), MaxSteps))
	for i := range a {
		if !asked.has(i) || len(to) >= MaxSteps {
			continue
		}
		st := flight.Step{
			Node: g.members[i].id, Kind: kind, Sent: max(a[i].sent, sent) - began, Span: a[i].span, Answer: a[i].Answer,
		}
		if st.At != 0 {
			st.At = max(st.At-began, 1) // the local replica's answer has the time at which the batch began
		}
		to = append(to, st)
	}
	return to
}

// steps appends the round's messages to those of a request that began then. If the round was lost at its timeout, the
// members that have not answered are the cause. They count as timed out, whether or not their links have reported it.
func (r *round) steps(to []flight.Step, began time.Duration) []flight.Step {
	first := len(to)
	to = r.trace.steps(to, r.g, r.kind, r.g.all(), r.began, began)
	if end := r.began + r.timeout; r.enough != nil && !r.won() && clock.Now() >= end {
		for i := first; i < len(to); i++ {
			if to[i].At == 0 {
				to[i].At, to[i].Status = max(end-began, 1), message.TimedOut
			}
		}
	}
	return to
}

// noteDown names the members for whose absence a request has failed at once. They were not asked, so f may have no
// step for them, or one without an answer.
func (c *Coordinator) noteDown(f *flight.Flight, op *record.Op, hash uint64, kind message.Kind) {
	if f.Detail != failedDown.String() {
		return
	}
	_, g := c.group(hash)
	down := c.downFor(g, op)
	for i := range g.members {
		if !down.has(i) {
			continue
		}
		id := g.members[i].id
		k := slices.IndexFunc(f.Steps, func(st flight.Step) bool { return st.Node == id && st.Status != message.OK })
		if k < 0 && len(f.Steps) < MaxSteps {
			k, f.Steps = len(f.Steps), append(f.Steps, flight.Step{Node: id, Kind: kind, Sent: f.Took})
		}
		if k >= 0 && f.Steps[k].At == 0 {
			f.Steps[k].At, f.Steps[k].Status = max(f.Steps[k].Sent, 1), message.Unreachable
		}
	}
}

// addStep adds the leg to the mutation's steps, once.
func (l *leg) addStep(answer flight.Answer) {
	switch f, t := l.f, &l.trace; {
	case t.noted && answer.At != 0:
		t.late = new(answer)
	case t.span != 0 && !t.noted && !f.local && len(f.m.trace.steps) < MaxSteps:
		t.noted = true
		f.m.trace.steps = append(f.m.trace.steps,
			flight.Step{Node: l.to.id, Kind: message.Mutate, Sent: l.sent - f.m.began, Span: t.span, Answer: answer})
	}
}

// disown clears the span IDs of steps that a request shares with another, whose trace has the replicas' spans.
func disown(steps []flight.Step) {
	for i := range steps {
		steps[i].Span = 0
	}
}

// batchID identifies what the client sent together, or the current Execute of an internal session.
func (s *Session) batchID() uint64 {
	if s.caller != nil && s.trace.batchOf != s.caller.Reads {
		s.trace.batch, s.trace.batchOf = 0, s.caller.Reads
	}
	if s.trace.batch == 0 {
		s.trace.batch = flight.NewBatchID()
	}
	return s.trace.batch
}

// newFlight returns the flight of a request that has ended, or nil if it is not to be kept.
func newFlight(
	fl *flight.Recorder, c *flight.Context, op *record.Op, res *record.Result,
	internal bool, besides flight.Class, took time.Duration,
) *flight.Flight {
	if c.Sampled() {
		besides |= flight.Sampled
	}
	var class flight.Class
	if res.Cause == record.NoMemory || res.Cause == record.Deferred {
		// It has not failed, because it is executed again. If it was sampled, the replicas' spans need their root.
		class = besides & flight.Sampled
	} else {
		class = fl.ClassifyFrom(internal, took, res.Status, besides)
	}
	if class == 0 {
		return nil
	}
	f := &flight.Flight{
		Context: *c, Took: took, Op: op.Kind, Status: res.Status, Detail: res.Detail, Class: class, Internal: internal,
	}
	if f.Context == (flight.Context{}) {
		f.Context = flight.NewContext()
	}
	return f
}

// add completes the flight of one of the session's operations and records it.
func (s *Session) add(f *flight.Flight, op *record.Op, p ring.Partition, hash uint64) {
	fl := s.c.opts.Flights
	f.Partition, f.Batch, f.BatchID = p, len(s.slots), s.batchID()
	if s.caller != nil {
		f.Peer, f.Client = s.caller.Peer, s.caller.Client
	}
	if parent := fl.Parent(op, s.caller); parent != nil {
		f.Parent = parent.Span
	}
	fl.Add(f, s.began, hash)
}

// recordRead records a get that has taken so long, if it is worth keeping.
func (s *Session) recordRead(sl *slot, op *record.Op, res *record.Result, took time.Duration) {
	o, twin := sl.read, s.isTwin(sl)
	context := &o.trace.context
	if twin { // it shares the read, but is a request of its own
		own := s.traceBegin(op)
		context = &own.context
	}
	var besides flight.Class
	if o.state == differs {
		besides = flight.Diverged
	}
	f := newFlight(s.c.opts.Flights, context, op, res, s.caller == nil, besides, took)
	if f == nil {
		return
	}
	o.mu.Lock()
	f.Nearest = o.nearest.alone
	f.Steps = o.trace.steps(nil, o.g, message.Read, o.asked, s.began, s.began)
	o.mu.Unlock()
	f.Steps = append(f.Steps, s.trace.further...)
	if twin {
		disown(f.Steps)
	}
	s.c.noteDown(f, op, o.hash, message.Read)
	s.add(f, op, o.p, o.hash)
}

// flight is newFlight for a decided mutation.
func (m *mutation) flight(fl *flight.Recorder, internal bool, took time.Duration) *flight.Flight {
	var besides flight.Class
	if m.trace.hinted {
		besides = flight.Hinted
	}
	f := newFlight(fl, &m.trace.context, &m.op, &m.res, internal, besides, took)
	if f != nil {
		f.Steps = slices.Clone(m.trace.steps)
	}
	return f
}
