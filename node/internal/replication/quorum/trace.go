package quorum

import (
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
	"kai/node/internal/wire/flight"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// This file is the seam between consensus and tracing. The other files hold its types in fields named trace, and report
// events through its functions. No decision depends on what those record, and without Options.Flights they do nothing.
// trace_flight.go turns the events of a request that has ended into a flight.Flight.

// MaxSteps bounds the messages that are recorded for one request, because its later tries resemble the first.
const MaxSteps = 24

// trace identifies a request to the recorders of all nodes. It is zero for most requests.
type trace struct{ context flight.Context }

func (t *trace) sampled() bool { return t.context.Sampled() }

// traceBegin returns the trace of an operation that starts with the session's current segment.
func (s *Session) traceBegin(op *record.Op) trace {
	return trace{s.c.opts.Flights.Begin(s.began, op, s.caller)}
}

// traceOf returns the trace of a round: that of its first sampled mutation.
func traceOf(batch []*mutation) trace {
	for _, m := range batch {
		if m.trace.sampled() {
			return m.trace.trace
		}
	}
	return trace{}
}

// traceTime returns when a reply arrived. It spares a reading of the clock if nothing is recorded.
func (c *Coordinator) traceTime(reply *message.Reply) time.Duration {
	if c.opts.Flights == nil {
		return 0
	}
	return came(reply.Came)
}

// groupTrace records what the members of a group answer to one round or read. Times are those of clock.Now.
type groupTrace struct {
	trace
	answers []memberAnswer // by member; empty if nothing is recorded
}

type memberAnswer struct {
	flight.Answer
	sent time.Duration // 0 if the member was asked together with the others
	span uint64        // the parent of the member's spans; 0 unless the request is sampled
}

func (t *groupTrace) reset(c *Coordinator, members int) {
	switch t.trace = (trace{}); {
	case c.opts.Flights == nil:
		t.answers = t.answers[:0]
	case cap(t.answers) < members:
		t.answers = make([]memberAnswer, members)
	default:
		t.answers = t.answers[:members]
		clear(t.answers)
	}
}

// ask returns the Trace field of a message to member i.
func (t *groupTrace) ask(i int) (field [message.TraceLen]byte) {
	if i < len(t.answers) && t.sampled() {
		a := &t.answers[i]
		if a.span == 0 { // a member that is asked again is still one step, and the parent of both its spans
			a.span = flight.Span()
		}
		field = t.context.From(a.span)
	}
	return field
}

// askAlone is ask for a message that is sent apart from the others.
func (t *groupTrace) askAlone(i int) [message.TraceLen]byte {
	if i < len(t.answers) {
		t.answers[i].sent = clock.Now()
	}
	return t.ask(i)
}

// answered records the answer of member i.
func (t *groupTrace) answered(
	i int, now time.Duration, digest bool, s message.Status, b record.Ballot, timing message.Timing,
) {
	if i < len(t.answers) {
		a := &t.answers[i]
		a.At, a.Ballot, a.Timing, a.Status, a.Digest = max(now, 1), b, timing, s, digest // an At of 0 is no answer
	}
}

// confirmed completes the answer of member i, whose sum has shown that it holds ballot b.
func (t *groupTrace) confirmed(i int, b record.Ballot) {
	if i < len(t.answers) {
		t.answers[i].Ballot = b
	}
}

// timedOut records that the members of asked that have not answered are no longer awaited.
func (t *groupTrace) timedOut(asked mask, now time.Duration) {
	for i := range t.answers {
		if a := &t.answers[i]; asked.has(i) && a.At == 0 {
			a.At, a.Status = max(now, 1), message.TimedOut
		}
	}
}

// mutationTrace records the rounds and the coordinators of one mutation.
type mutationTrace struct {
	trace
	hinted bool // a member has refused its write, and gets a hint
	steps  []flight.Step
}

// reuse returns an empty mutationTrace that has t's memory.
func (t *mutationTrace) reuse(of trace) mutationTrace {
	return mutationTrace{trace: of, steps: t.steps[:0]}
}

// traceRound adds a round that has ended to the trace of m.
func (m *mutation) traceRound(r *round) {
	if len(r.trace.answers) == 0 {
		return
	}
	t, accepted := &m.trace, r.kind == message.Accept && r.won()
	if accepted && r.trace.refused() {
		t.hinted = true
		if t.context == (flight.Context{}) {
			t.context = flight.NewContext()
		}
		if !r.trace.sampled() {
			r.trace.trace = t.trace // the hint's span links to it
		}
	}
	if m.heard = 0; accepted {
		m.heard = r.heard
	}
	before := len(t.steps)
	t.steps = r.steps(t.steps, m.began)
	if r.trace.sampled() && r.trace.trace != t.trace {
		disown(t.steps[before:])
	}
}

// legTrace records a mutation's stay at another coordinator. The functions that use it need forward.mu.
type legTrace struct {
	span  uint64 // the parent of that coordinator's span; 0 if the leg is not recorded
	noted bool   // the mutation's trace has its step
	// late is an answer that came after a takeover. It waits for traceEnd, as the local lane may use the steps.
	late *flight.Answer
}

// traceBegin starts to record a leg to another node.
func (l *leg) traceBegin() {
	if s := l.f.s; s.c.opts.Flights != nil {
		s.trace.spans++
		l.trace.span = flight.SpanIn(s.batchID(), s.trace.spans)
	}
}

// traceSend returns the Trace field of the leg's message. It does not need forward.mu.
func (l *leg) traceSend() (field [message.TraceLen]byte) {
	s, t := l.f.s, &l.f.m.trace
	if s.c.opts.Flights == nil {
		return field
	}
	if t.context == (flight.Context{}) {
		t.context = flight.NewContext()
	}
	if s.caller == nil {
		t.context.MarkInternal()
	}
	return t.context.From(l.trace.span)
}

// traceAnswer records the coordinator's answer. at is 0 for now.
func (l *leg) traceAnswer(at time.Duration, status message.Status, timing message.Timing) {
	if l.trace.span != 0 {
		l.addStep(flight.Answer{At: max(came(at)-l.f.m.began, 1), Status: status, Timing: timing})
	}
}

// traceSilence records that the mutation goes on without the coordinator's answer.
func (l *leg) traceSilence() { l.addStep(flight.Answer{}) }

// traceEnd completes the leg's step when the mutation finishes.
func (l *leg) traceEnd() {
	l.traceSilence() // the coordinator's span needs a parent, whether it has answered or not
	if l.trace.late == nil {
		return
	}
	for i := range l.f.m.trace.steps {
		if st := &l.f.m.trace.steps[i]; st.Span == l.trace.span {
			st.Answer = *l.trace.late
		}
	}
}

// sessionTrace is what the traces of a session's requests share.
type sessionTrace struct {
	batch   uint64        // see batchID; 0 until it is needed
	batchOf uint32        // the caller's Reads when batch was chosen
	spans   uint32        // counts forwarded mutations
	further []flight.Step // of the current get, after its first replies
}

// traceExecute precedes each Execute. For an internal session, that is a new batch.
func (s *Session) traceExecute() {
	if s.caller == nil {
		s.trace.batch = 0
	}
}

// traceBranch returns the sessionTrace of a session that continues one of s's gets concurrently.
func (s *Session) traceBranch() sessionTrace {
	batch := s.batchID()
	return sessionTrace{batch: batch, batchOf: s.trace.batchOf, spans: uint32(flight.Span())}
}

// traceRound adds a further round to the trace of the current get.
func (s *Session) traceRound(r *round) { s.trace.further = r.steps(s.trace.further, s.began) }

// traceForward adds the steps of a coordinator's read to the trace of the current get.
func (s *Session) traceForward(f *forward) {
	steps, room := f.m.trace.steps, max(0, MaxSteps-len(s.trace.further))
	s.trace.further = append(s.trace.further, steps[:min(len(steps), room)]...)
}

// The following functions end the trace of a request that has taken so long, and record it if it is worth keeping.

func (s *Session) traceRead(sl *slot, op *record.Op, res *record.Result, took time.Duration) {
	s.recordRead(sl, op, res, took)
	s.trace.further = s.trace.further[:0]
}

func (s *Session) traceMutation(fw *forward, op *record.Op, took time.Duration) {
	if f := fw.m.flight(s.c.opts.Flights, s.caller == nil, took); f != nil {
		s.c.noteDown(f, op, fw.m.hash, message.Accept)
		s.add(f, op, fw.p, fw.m.hash)
	}
}

// traceAbandoned is for a mutation that will run again under a new trace. The replicas' spans need a root all the same.
func (s *Session) traceAbandoned(fw *forward, op *record.Op, took time.Duration) {
	if fw.m.trace.sampled() {
		fw.m.res = record.Deferred.Result()
		s.traceMutation(fw, op, took)
	}
}

// traceUntried is for an operation that failed before any replica was asked.
func (s *Session) traceUntried(op *record.Op, res *record.Result) {
	t := s.traceBegin(op)
	if f := newFlight(s.c.opts.Flights, &t.context, op, res, s.caller == nil, 0, s.ended-s.began); f != nil {
		hash := ring.Hash(op.Key)
		p, _ := s.c.group(hash)
		s.add(f, op, p, hash)
	}
}

// traceEnd is for a mutation that another node sent here.
func (fw *forwarded) traceEnd() {
	m, fl := &fw.m, fw.c.opts.Flights
	if fl == nil {
		return
	}
	if f := m.flight(fl, m.trace.context.MarkedInternal(), came(m.heard)-m.began); f != nil {
		f.Partition, f.Forwarded, f.BatchID = fw.p, true, m.trace.context.BatchID()
		fl.Add(f, m.began, m.hash)
	}
}
