package timekeeper

import (
	"slices"
	"time"
)

// state is a Keeper's knowledge at one instant. Wall times are durations since the Unix epoch.
type state struct {
	at                      time.Duration // by clock.Now
	system, agreed, cluster time.Duration

	// blank is set while a node without stored timestamps has not begun to use its cluster time.
	blank bool
	// checked is set once the agreed time has had a majority.
	checked bool
	// disputed is set while peers answer, but the agreed time has never had a majority.
	disputed bool
	// confirmed is when the current run of majorities for a time ahead of the cluster time began, by clock.Now, or 0.
	confirmed time.Duration
	stranded  bool
	// lag is how far the slowest peer's clock was behind, at most Bound. It was measured at lagAt, by clock.Now.
	lag, lagAt time.Duration
}

func sinceEpoch(t time.Time) time.Duration {
	if t.IsZero() {
		return 0
	}
	return time.Duration(t.UnixNano())
}

// newState continues the cluster time of the previous run. The time since then is a step like any other.
func newState(at time.Duration, system, floor time.Time) *state {
	now := sinceEpoch(system)
	s := &state{at: at, system: now, agreed: now, cluster: sinceEpoch(floor), blank: floor.IsZero()}
	s.advance(at, system)
	return s
}

func agree(a, b time.Duration) bool { return (a - b).Abs() <= Bound }

func (s *state) wrong() bool  { return !agree(s.system, s.agreed) }
func (s *state) ahead() bool  { return s.cluster-s.agreed > Bound }
func (s *state) behind() bool { return s.agreed-s.cluster > Bound }

// inDoubt reports whether the node needs its peers' clocks soon.
func (s *state) inDoubt() bool { return !s.checked || s.wrong() || s.behind() || s.stranded }

func (s *state) agreedAt(at time.Duration) time.Duration { return s.agreed + at - s.at }

// clusterAt runs at half speed while the cluster time is ahead, so that the agreed time catches up with it. If it
// stood still instead, no tombstone would age and no log round would follow the one before.
func (s *state) clusterAt(at time.Duration) time.Duration {
	if s.behind() {
		return s.cluster + at - s.at
	}
	return max(s.cluster+(at-s.at)/2, s.agreedAt(at))
}

// advance moves s to a later instant. The agreed time follows the system clock's drift and small steps.
func (s *state) advance(at time.Duration, system time.Time) {
	s.cluster, s.agreed = s.clusterAt(at), s.agreedAt(at)
	s.at, s.system = at, sinceEpoch(system)
	if !s.wrong() {
		s.agreed = s.system
	}
	if s.blank {
		s.cluster = s.agreed
	}
	s.cluster = s.clusterAt(at)
}

// follow moves the cluster time to one that has been used elsewhere. While the clocks keep the nodes together, it
// ignores ordinary skew, but leaves half of the bound for timestamps that run ahead of their node's time.
func (s *state) follow(t time.Duration) {
	if t-s.cluster > Bound/2 || t > s.cluster && s.ahead() {
		s.cluster = t
	}
}

// majority returns the time that most system clocks show, preferably by this node's own.
func (s *state) majority(p poll) (t time.Duration, ok bool) {
	clocks := []time.Duration{s.system}
	for _, r := range p.readings {
		clocks = append(clocks, r.System+s.at-r.at)
	}
	// A node that reaches no peer is no majority, unless it needs none.
	if len(clocks) == 1 && !p.alone {
		return 0, false
	}
	for _, candidate := range clocks {
		others := slices.DeleteFunc(slices.Clone(clocks), func(t time.Duration) bool { return agree(t, candidate) })
		if 2*len(others) < len(clocks) {
			return candidate, true
		}
	}
	// A running node keeps its time in a tie, and a starting one takes that of a running one.
	for _, r := range p.readings {
		if r.Agreed != 0 && !s.checked {
			return r.Agreed + s.at - r.at, true
		}
	}
	return 0, false
}

// learn applies the peers' readings.
func (s *state) learn(p poll, delay, maxFollow time.Duration) {
	agreed, ok := s.majority(p)
	if ok && (agreed == s.system || (agreed-s.agreed).Abs() > pollTimeout) { // the monotonic clock is more exact
		s.agreed = agreed
	}
	// The cluster time cannot go back, so a step ahead has to last. A node that has just started cannot tell a step
	// from the time for which it was down.
	switch {
	case ok && s.blank, ok && s.behind() && (!s.checked || s.confirmed != 0 && s.at-s.confirmed >= delay):
		s.cluster, s.confirmed, s.blank = s.agreed, 0, false
	case !ok || !s.behind():
		s.confirmed = 0
	case s.confirmed == 0:
		s.confirmed = s.at
	}
	s.checked = s.checked || ok
	s.disputed = !s.checked && len(p.readings) > 0

	near := func(t time.Duration) (nodes int) {
		for _, r := range p.readings {
			if agree(r.Cluster, t) {
				nodes++
			}
		}
		return nodes
	}
	answered := 1 + len(p.readings)
	for _, r := range p.readings {
		// A reading is a lower bound of the peer's time, so nodes that follow each other do not drive the time ahead.
		if r.Cluster-s.agreed <= maxFollow || 2*near(r.Cluster) >= answered {
			s.follow(r.Cluster)
		}
	}
	s.stranded = s.ahead() && 2*(1+near(s.cluster)) <= answered
	s.noteLag(p)
}

// lagMemory spans a dozen polls, because each asks only a sample of a large cluster.
const lagMemory = time.Minute

func (s *state) noteLag(p poll) {
	var lag time.Duration
	for _, r := range p.readings {
		if r.Agreed != 0 {
			lag = max(lag, min(s.agreedAt(r.at)-r.Agreed, Bound))
		}
	}
	if lag >= s.lag || s.at-s.lagAt > lagMemory {
		s.lag, s.lagAt = lag, s.at
	}
}
