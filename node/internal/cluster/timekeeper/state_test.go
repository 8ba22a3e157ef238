package timekeeper

import (
	"testing"
	"time"
)

var noon = time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)

// peers returns a poll of running nodes whose clocks are off by the offsets.
func peers(s *state, offsets ...time.Duration) (p poll) {
	for _, offset := range offsets {
		now := sinceEpoch(noon) + s.at
		p.readings = append(p.readings, reading{System: now + offset, Agreed: now, at: s.at})
	}
	return p
}

// run advances s for a while with its own clock off by own, and polls every second.
func run(s *state, lasts, own time.Duration, p func() poll) {
	for end := s.at + lasts; s.at < end; {
		s.advance(s.at+time.Second, noon.Add(s.at+time.Second+own))
		s.learn(p(), 30*time.Second, 24*time.Hour)
	}
}

func TestOnlyAMajorityMovesTheTimes(t *testing.T) {
	const h = time.Hour
	for name, c := range map[string]struct {
		own             time.Duration
		others          []time.Duration
		alone           bool
		lasts           time.Duration
		agreed, cluster time.Duration // offsets from the right time
		wrong           bool
	}{
		"own clock is ahead":    {own: h, others: []time.Duration{0, 0}, lasts: h, wrong: true},
		"own clock is behind":   {own: -h, others: []time.Duration{0, 0}, lasts: h, wrong: true},
		"a peer's is wrong":     {others: []time.Duration{h, 0}, lasts: h},
		"a tie":                 {own: h, others: []time.Duration{0}, lasts: h, wrong: true},
		"cut off":               {own: h, lasts: h, wrong: true},
		"alone":                 {own: h, alone: true, lasts: time.Minute, agreed: h, cluster: h},
		"most are ahead":        {others: []time.Duration{h, h}, lasts: h, agreed: h, cluster: h, wrong: true},
		"all are briefly ahead": {own: h, others: []time.Duration{h, h}, lasts: 20 * time.Second, agreed: h},
		"all are set back":      {own: -h, others: []time.Duration{-h, -h}, lasts: h, agreed: -h, cluster: -h / 2},
		"all have caught up":    {own: -h, others: []time.Duration{-h, -h}, lasts: 3 * h, agreed: -h, cluster: -h},
	} {
		t.Run(name, func(t *testing.T) {
			s := newState(0, noon, time.Time{})
			run(s, time.Second, 0, func() poll { return peers(s, 0, 0) })
			run(s, c.lasts, c.own, func() poll {
				p := peers(s, c.others...)
				p.alone = c.alone
				return p
			})
			right := sinceEpoch(noon) + s.at
			if s.agreed-right != c.agreed || (s.cluster-right-c.cluster).Abs() > time.Second || s.wrong() != c.wrong {
				t.Errorf("the agreed time is off by %s and the cluster time by %s; wrong: %v; want %s, %s, %v",
					s.agreed-right, s.cluster-right, s.wrong(), c.agreed, c.cluster, c.wrong)
			}
		})
	}
}

func TestRestartContinuesFromTheFenceUntilAPeerAnswers(t *testing.T) {
	s := newState(0, noon.Add(8*time.Hour), noon.Add(-time.Hour))
	run(s, time.Minute, 8*time.Hour, func() poll { return poll{} })
	if want := sinceEpoch(noon.Add(time.Minute - time.Hour)); s.checked || s.cluster != want {
		t.Fatalf("without a peer, the cluster time is off by %s; checked: %v", s.cluster-want, s.checked)
	}
	run(s, time.Second, 8*time.Hour, func() poll { return peers(s, 0) })
	if right := sinceEpoch(noon) + s.at; !s.checked || !s.wrong() || s.agreed != right || s.cluster != right {
		t.Errorf("beside a running peer, the state is %+v, want the time %d", s, right)
	}
}

func TestTheLagOfTheSlowestPeerOutlastsPollsThatMissIt(t *testing.T) {
	s := newState(0, noon, time.Time{})
	for _, c := range []struct{ offset, lasts, want time.Duration }{
		{time.Second, time.Second, 0},
		{-3 * time.Second, time.Second, 3 * time.Second},
		{0, lagMemory, 3 * time.Second},
		{0, time.Second, 0},
		{-time.Hour, time.Second, Bound},
	} {
		run(s, c.lasts, 0, func() poll {
			p := peers(s, 0, 0, 0)
			p.readings[0].Agreed += c.offset
			p.readings[1].Agreed = 0 // it has just started
			return p
		})
		if s.lag != c.want {
			t.Errorf("%+v: the lag is %s", c, s.lag)
		}
	}
}
