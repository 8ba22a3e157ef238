package quorum

import (
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
	"kai/node/internal/wire/arrival"
	"kai/node/internal/wire/field"
	"kai/node/record"
)

const (
	// proofWait bounds the wait of a late input for fresh readings of the clocks. Links take one every 250 ms.
	proofWait = 600 * time.Millisecond
	proofPoll = 50 * time.Millisecond
	// maxEarlier bounds lateness.earlier. Modifications may fill it to twice that.
	maxEarlier = 1024
)

// lateness is the origin's part of the rule for late writes. A write that yields moves into the past, and lateness
// keeps it from moving before an earlier command of its own connection on the same key.
type lateness struct {
	arrival func() (at time.Duration, exempt bool) // see session.Client; may be nil
	closed  func() bool                            // likewise, but not nil if arrival is set
	hidden  func() time.Duration                   // likewise; may be nil

	arrived   time.Duration // of the current group, by clock.Now
	exempt    bool
	abandoned bool // the group is long overdue, and its client has closed
	guessed   bool // arrived is only the earliest time possible, so a write must not be answered as having come first
	// since is the time in the group's marks. The connection's commands that ended after it are in earlier, unless
	// that is full.
	since   time.Duration
	earlier []earlierOp
	waited  time.Duration // for proofs, since then
	trusts  bool          // that wait is over, and the client has closed
}

// earlierOp restricts the later writes of a connection to one key.
type earlierOp struct {
	hash        uint64
	set, delete arrival.Policy
}

// begin precedes a group. The one before it has ended at the time ended.
func (l *lateness) begin(ended, now time.Duration) {
	l.arrived, l.exempt = l.arrival()
	l.guessed = false
	if l.hidden != nil && !l.exempt {
		if earliest := l.hidden(); earliest != 0 && l.closed() {
			l.arrived, l.guessed = min(earliest, l.arrived), true
		}
	}
	l.abandoned = !l.exempt && now-l.arrived >= overdue && l.closed()
	l.since = max(l.since, l.arrived)
	if l.since >= ended {
		l.earlier, l.waited, l.trusts = nil, 0, false
	}
}

// timesArrivals reports whether the rule for late writes covers this session.
func (s *Session) timesArrivals() bool { return s.late.arrival != nil }

// markFor returns the mark of one of the current group's operations.
func (s *Session) markFor(op *record.Op, hash uint64) arrival.Mark {
	if !s.timesArrivals() {
		return arrival.Mark{}
	}
	mark := s.c.opts.Clocks.Mark(s.late.since)
	if !s.late.exempt && s.late.covers(op) {
		mark.Policy = s.late.policy(op, hash)
	}
	return mark
}

// covers reports whether op gives way to a newer write. An add or replace does so only if its client has left, and is
// then refused, because its reply would depend on the value that it has missed.
func (l *lateness) covers(op *record.Op) bool {
	conditional := (op.Kind == record.Add || op.Kind == record.Replace) && op.Mode&^record.Describe == 0
	return blind(op) || l.abandoned && conditional
}

// policy returns the strictest policy that the connection's earlier commands demand of a write that it covers.
func (l *lateness) policy(op *record.Op, hash uint64) arrival.Policy {
	policy := arrival.Yield
	if l.trusts {
		policy = arrival.Trust
	}
	if len(l.earlier) >= maxEarlier || l.guessed || !blind(op) {
		policy = arrival.Report
	}
	for _, e := range l.earlier {
		demand := e.set
		if op.Kind == record.Delete {
			demand = e.delete
		}
		switch {
		case e.hash != hash:
		case demand == arrival.Apply:
			return demand
		case demand == arrival.Report:
			policy = demand
		}
	}
	return policy
}

// settleLate follows a segment or an ordered batch. It decides the writes that were handed back, and notes what later
// writes of the connection must not precede.
//
//go:noinline
func (s *Session) settleLate(ops []record.Op, results []record.Result) {
	l := &s.late
	if l.arrival == nil {
		return
	}
	if len(s.muts) == 0 && s.ended-l.arrived < concurrent { // only prompt reads
		l.since, l.earlier = s.ended, nil
		return
	}
	waited := l.waited
	for i := range ops {
		switch {
		case results[i].Status != record.NotStored:
		case blind(&ops[i]):
			s.decideOvertaken(ops[i:i+1], results[i:i+1], l.waited > waited)
		case l.covers(&ops[i]) && s.timesArrivals():
			s.explainNotStored(&ops[i], &results[i])
		}
	}
	prompt := s.ended-l.arrived < concurrent
	if prompt { // cheaper than a list of keys, and nearly as exact
		l.since, l.earlier = s.ended, nil
	}
	for i := range ops {
		op, res := &ops[i], &results[i]
		yielded := field.LateOf(res) == field.CameFirst && blind(op) && !undecided(*res)
		if yielded {
			field.SetLate(res, 0)
			s.c.counters.Yielded.Add(1)
		}
		if !prompt {
			l.note(op, res, yielded)
		}
	}
}

// note adds an operation to l.earlier if later writes of its key depend on it.
func (l *lateness) note(op *record.Op, res *record.Result, yielded bool) {
	e := earlierOp{set: arrival.Report, delete: arrival.Report} // its reply may have shown the newer write
	switch {
	case undecided(*res), yielded && op.Kind == record.Delete:
		return
	case yielded: // late deletes count as having come before late sets
		e.set = arrival.Yield
	case res.Replaced() && effectOf(op, true) != 0: // the key's mark is now its own, or that of a write after it
		return
	case res.Replaced(): // it may have modified the newer value, which must not outlast the write behind it
		e.set, e.delete = arrival.Apply, arrival.Apply
	}
	if len(l.earlier) < maxEarlier || e.set == arrival.Apply && len(l.earlier) < 2*maxEarlier {
		e.hash = ring.Hash(op.Key)
		l.earlier = append(l.earlier, e)
	}
}

// explainNotStored follows an abandoned add or replace that was not stored, which looks the same whether its condition
// has failed or it was handed back. The reply stands if a read shows that it is true.
func (s *Session) explainNotStored(op *record.Op, res *record.Result) {
	read, found := []record.Op{{Kind: record.Get, Key: op.Key}}, make([]record.Result, 1)
	wasProposed := field.LateOf(res)&field.Proposed != 0
	nearest := s.nearest
	s.nearest = nil // only a quorum can show that
	s.segment(read)
	s.run(read, found)
	s.nearest = nearest
	// A value that is too large to be read here exists too.
	exists := found[0].Status == record.Found || found[0].Cause == record.NoMemory
	if op.Kind == record.Add && exists || op.Kind == record.Replace && found[0].Status == record.NotFound {
		*res = record.Result{Status: record.NotStored}
		return
	}
	if *res = record.Overtaken.Result(); wasProposed {
		res.Status = record.Unknown
	}
	s.c.counters.Yielded.Add(1)
}

// decideOvertaken decides one write that a newer one has overtaken, and that cannot count as having come first. If its
// client still waits, the two are concurrent, and it is applied. Otherwise it is refused.
//
// outdated says that the session has waited for a proof since the result was given. All writes of the input share that
// wait, so this one asks again before it spends more of it or gives up.
func (s *Session) decideOvertaken(op []record.Op, result []record.Result, outdated bool) {
	l, res := &s.late, &result[0]
	wasProposed, trusted := false, false
	for res.Status == record.NotStored && !l.exempt {
		wasProposed = wasProposed || field.LateOf(res)&field.Proposed != 0
		unproven := field.LateOf(res)&field.Unproven != 0
		closed := l.closed()
		switch {
		case outdated:
			outdated = false
		case unproven && l.waited < proofWait && (closed || s.ended-l.arrived >= overdue):
			time.Sleep(proofPoll)
			l.waited += proofPoll
			s.ended = clock.Now()
		case unproven && closed && !trusted: // the readings have shown no suspension
			l.trusts, trusted = true, true
		case closed:
			*res = record.Overtaken.Result()
			s.c.counters.Yielded.Add(1)
			continue
		default:
			l.exempt = true
		}
		s.segment(op)
		s.run(op, result)
	}
	l.exempt = false
	if wasProposed && res.Status == record.Unavailable && res.Cause != record.NoMemory {
		res.Status = record.Unknown
	}
}
