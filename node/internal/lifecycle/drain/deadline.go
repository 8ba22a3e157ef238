package drain

import "time"

// Deadlines are computed on each use, because the cloud can bring the termination forward at any time.

// clamp returns t, or the last moment at which the process can exit before the cloud's deadline.
func (s *stop) clamp(t time.Time) time.Time {
	if by, _, _ := s.o.Cloud.Notice(); !by.IsZero() {
		return earliest(t, by.Add(-s.o.Timing.Exit))
	}
	return t
}

// delayOver reports whether load balancers have had their time to notice the stop.
func (s *stop) delayOver() bool { return passed(s.clamp(s.began.Add(s.delay))) }

// timeout is the end of the drain timeout.
func (s *stop) timeout() time.Time { return s.clamp(s.began.Add(s.o.Timeout)) }

// deadline is when the node must stop: at the timeout, or later if a quorum depends on the node and a lifecycle hook
// keeps the instance running.
func (s *stop) deadline() time.Time {
	_, until, _ := s.o.Cloud.Notice()
	if until.IsZero() || len(s.risk.critical) == 0 || s.o.Timeout == 0 {
		return s.timeout()
	}
	until = until.Add(-s.o.Timing.Exit)
	if !s.signalled.IsZero() { // the sender of a signal does not wait for the hook
		until = earliest(until, s.signalled.Add(s.o.Timeout))
	}
	return s.clamp(until)
}

// held reports whether a lifecycle hook extends the deadline.
func (s *stop) held() bool { return s.deadline().After(s.timeout()) }

// cutoff is when a handover must end. A third of the drain timeout is reserved if a final snapshot would follow.
func (s *stop) cutoff() time.Time {
	deadline := s.deadline()
	if !s.wantsSnapshot() {
		return deadline
	}
	return deadline.Add(-min(deadline.Sub(s.began), s.o.Timeout) / 3)
}

// halfway returns the middle between the start of the stop and t.
func (s *stop) halfway(t time.Time) time.Time { return s.began.Add(t.Sub(s.began) / 2) }

// hardDeadline reports whether the deadline cannot be extended, or half of a hook's time is used up.
// The first moment is exempt, because the hook is not known until the first heartbeat.
func (s *stop) hardDeadline() bool {
	by, _, noticed := s.o.Cloud.Notice()
	switch {
	case !noticed || !by.IsZero() || !s.signalled.IsZero():
		return true
	case s.held():
		return passed(s.halfway(s.deadline()))
	}
	return time.Since(s.began) >= s.o.Timing.Settle
}

func passed(t time.Time) bool { return !time.Now().Before(t) }

func earliest(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

// streak measures for how long a condition has held.
type streak struct{ since time.Time }

// lasts records an observation and reports whether the condition has held for d.
func (s *streak) lasts(holds bool, d time.Duration) bool {
	switch {
	case !holds:
		s.since = time.Time{}
	case s.since.IsZero():
		s.since = time.Now()
	}
	return holds && time.Since(s.since) >= d
}
