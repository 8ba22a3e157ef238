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

// MaxSteps bounds what is remembered of one request: many tries look alike.
const MaxSteps = 24

// answers is what the members of a group have said so far, by member; empty if no flights are kept. Times are those of clock.Now.
type answers []said

type said struct {
	flight.Answer
	sent time.Duration // 0: with the others
	span uint64        // what the replica was told; 0: nothing
}

// tell is the context of a message to member i, of a request with context c.
func (a answers) tell(i int, c *flight.Context) (of [message.TraceLen]byte) {
	if i < len(a) && c.Sampled() {
		if a[i].span == 0 { // a member that is asked again is still one step, and the parent of both its spans
			a[i].span = flight.Span()
		}
		of = c.From(a[i].span)
	}
	return of
}

// refused reports that a member has said for sure that it did not take what others may have.
func (a answers) refused() bool {
	for i := range a {
		if s := a[i].Status; s != 0 && s != message.OK {
			return true
		}
	}
	return false
}

// reset makes room for n members.
func (a *answers) reset(fl *flight.Recorder, n int) {
	switch {
	case fl == nil:
		*a = (*a)[:0]
	case cap(*a) < n:
		*a = make(answers, n)
	default:
		*a = (*a)[:n]
		clear(*a)
	}
}

// say notes what member i has answered at now.
func (a answers) say(i int, now time.Duration, digest bool, s message.Status, b record.Ballot, t message.Timing) {
	if i < len(a) {
		p := &a[i].Answer
		p.At, p.Ballot, p.Timing, p.Status, p.Digest = max(now, 1), b, t, s, digest // 0 is no answer
	}
}

// steps appends them to those of a request that began then; asked says whom, sent when, but for those asked later.
func (a answers) steps(to []flight.Step, g *Group, kind message.Kind, asked mask, sent, began time.Duration) []flight.Step {
	to = slices.Grow(to, min(len(a), MaxSteps))
	for i := range a {
		if !asked.has(i) || len(to) >= MaxSteps {
			continue
		}
		st := flight.Step{Node: g.members[i].id, Kind: kind, Sent: max(a[i].sent, sent) - began, Span: a[i].span, Answer: a[i].Answer}
		if st.At != 0 {
			st.At = max(st.At-began, 1) // this node's own replica answers by the look at the clock that the batch began with
		}
		to = append(to, st)
	}
	return to
}

// steps appends the round's messages to those of a request that began then. If the round was lost at its timeout, the
// members that have not answered are the cause. They count as timed out, whether or not their links have reported it.
func (r *round) steps(to []flight.Step, began time.Duration) []flight.Step {
	first := len(to)
	to = r.answers.steps(to, r.g, r.kind, r.g.all(), r.began, began)
	if end := r.began + r.timeout; r.enough != nil && !r.won() && clock.Now() >= end {
		for i := first; i < len(to); i++ {
			if to[i].At == 0 {
				to[i].At, to[i].Status = max(end-began, 1), message.TimedOut
			}
		}
	}
	return to
}

// timeOut notes that the members of asked that have not answered are not awaited any longer.
func (a answers) timeOut(asked mask, now time.Duration) {
	for i := range a {
		if asked.has(i) && a[i].At == 0 {
			a[i].At, a[i].Status = max(now, 1), message.TimedOut
		}
	}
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

// came is that time, if it is known, and else now.
func came(at time.Duration) time.Duration {
	if at != 0 {
		return at
	}
	return clock.Now()
}

// heard is when rep came, for flights; 0 if none are kept.
func (c *Coordinator) heard(rep *message.Reply) time.Duration {
	if c.opts.Flights == nil {
		return 0
	}
	return came(rep.Came)
}

// sampled is the context of the first of batch that is sampled: what the round is part of, for other nodes.
func sampled(batch []*mutation) (c flight.Context) {
	for _, m := range batch {
		if m.context.Sampled() {
			return m.context
		}
	}
	return c
}

// note adds what a round was told to the flight of m. It is called when nothing is added any more.
func (r *round) note(m *mutation) {
	if len(r.answers) > 0 {
		accepted := r.kind == message.Accept && r.won()
		if accepted && r.answers.refused() {
			m.hinted = true
			if m.context == (flight.Context{}) {
				m.context = flight.NewContext()
			}
			if !r.context.Sampled() {
				r.context = m.context // for the hint, which may come of it
			}
		}
		m.heard = 0
		if accepted { // which decides it
			m.heard = r.heard
		}
		before := len(m.steps)
		m.steps = r.steps(m.steps, m.began)
		if r.context.Sampled() && r.context != m.context {
			disown(m.steps[before:])
		}
	}
}

// disown clears the span IDs of steps that a request shares with another, whose trace has the replicas' spans.
func disown(steps []flight.Step) {
	for i := range steps {
		steps[i].Span = 0
	}
}

// begin returns the context of op, which starts with the segment. It is zero for most requests.
func (s *Session) begin(op *record.Op) flight.Context {
	return s.c.opts.Flights.Begin(s.began, op, s.caller)
}

// batchID identifies what the client sent together, or the current Execute of an internal session.
func (s *Session) batchID() uint64 {
	if s.caller != nil && s.batchOf != s.caller.Reads {
		s.batch, s.batchOf = 0, s.caller.Reads
	}
	if s.batch == 0 {
		s.batch = flight.NewBatchID()
	}
	return s.batch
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

// keepRead ends the flight of a get that took so long. If it needed a closer look, those steps are in s.closer.
func (s *Session) keepRead(sl *slot, op *record.Op, res *record.Result, took time.Duration) {
	o, twin := sl.read, s.isTwin(sl)
	context := &o.context
	if twin { // it shares the read, but is a request of its own
		own := s.begin(op)
		context = &own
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
	f.Steps = o.answers.steps(nil, o.g, message.Read, o.asked, s.began, s.began)
	o.mu.Unlock()
	f.Steps = append(f.Steps, s.closer...)
	if twin {
		disown(f.Steps)
	}
	s.c.noteDown(f, op, o.hash, message.Read)
	s.add(f, op, o.p, o.hash)
}

// isTwin reports whether sl's get shares the read of an earlier one.
func (s *Session) isTwin(sl *slot) bool {
	return sl.twin > 0 && sl.read != nil && s.slots[sl.twin-1].read == sl.read
}

// keepMutation ends the flight of a mutation of the session that took so long.
func (s *Session) keepMutation(fw *forward, op *record.Op, took time.Duration) {
	if f := fw.m.flight(s.c.opts.Flights, s.caller == nil, took); f != nil {
		s.c.noteDown(f, op, fw.m.hash, message.Accept)
		s.add(f, op, fw.p, fw.m.hash)
	}
}

// keepUntried records an operation that failed before any replica was asked.
func (s *Session) keepUntried(op *record.Op, res *record.Result) {
	context := s.begin(op)
	if f := newFlight(s.c.opts.Flights, &context, op, res, s.caller == nil, 0, s.ended-s.began); f != nil {
		hash := ring.Hash(op.Key)
		p, _ := s.c.group(hash)
		s.add(f, op, p, hash)
	}
}

// keep ends the flight of a mutation that another node sent here.
func (fw *forwarded) keep() {
	m, fl := &fw.m, fw.c.opts.Flights
	// Release 2f1a035 marks nothing, but most of its internal requests can be recognized.
	internal := m.context.MarkedInternal() || record.Internal(m.op.Key) ||
		m.op.Kind == record.Restore || m.op.Kind == record.Bury
	if f := m.flight(fl, internal, came(m.heard)-m.began); f != nil {
		f.Partition, f.Forwarded, f.BatchID = fw.p, true, m.context.BatchID()
		fl.Add(f, m.began, m.hash)
	}
}

// flight is newFlight for a decided mutation.
func (m *mutation) flight(fl *flight.Recorder, internal bool, took time.Duration) *flight.Flight {
	var besides flight.Class
	if m.hinted {
		besides = flight.Hinted
	}
	f := newFlight(fl, &m.context, &m.op, &m.res, internal, besides, took)
	if f != nil {
		f.Steps = slices.Clone(m.steps)
	}
	return f
}
