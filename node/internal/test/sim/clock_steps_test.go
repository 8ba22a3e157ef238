package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/timekeeper"
	"kai/node/internal/member"
	"kai/node/internal/test/mutant"
	"kai/node/internal/test/simtest"
	"kai/node/record"
)

// oneWrongClock is values that expire within the hour, beside restarts and a clock that is hours off.
func oneWrongClock(s *Scenario) {
	s.Config.KeepsTime, s.Trouble.OneSteps = true, true
	s.Load = Load{Clients: 4, Ops: 20, Keys: 3, Batch: true, Expiring: true, Sessions: true, Gap: 20 * time.Millisecond}
}

func clockScenarios() []Scenario {
	allStep := func(s *Scenario) { s.Config.KeepsTime, s.Trouble.AllStep = true, true }
	return []Scenario{
		with(base("one clock steps by hours, sessions"), oneWrongClock),
		with(base("one clock steps by hours, restores"), func(s *Scenario) {
			restoring(s)
			s.Config.KeepsTime, s.Trouble.OneSteps = true, true
		}),
		with(base("all clocks step by hours, purge"), func(s *Scenario) { purging(s); allStep(s) }),
		with(base("all clocks step by hours, restores"), func(s *Scenario) { restoring(s); allStep(s) }),
		with(base("all clocks step by hours, new members load snapshots"), func(s *Scenario) {
			loading(s)
			allStep(s)
		}),
	}
}

func TestExpiryMutants(t *testing.T) {
	s := with(base(""), oneWrongClock)
	s.Config.KeepsTime = false
	catchTrial(t, "the components read the system clock", illegal, s.trial)
}

func threeKeepingTime(change func(*Config)) *Cluster {
	cfg := Config{
		Seed: 1, Nodes: 3, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 4, Timeout: time.Second, KeepsTime: true,
	}
	if change != nil {
		change(&cfg)
	}
	return NewCluster(cfg)
}

func (c *Cluster) setClocks(skew time.Duration) {
	for _, n := range c.nodes {
		n.skew.Store(int64(skew))
	}
}

// leaveFenceAhead restarts the last node with the fence that a release without a timekeeper leaves after a wrong clock.
func (c *Cluster) leaveFenceAhead(t *testing.T, lead time.Duration) {
	fence, stored := c.nodes[2].current().Fence, make(chan error, 1)
	fence.When(record.Ticks(time.Now().Add(lead)), func(err error) { stored <- err })
	if err := <-stored; err != nil {
		t.Fatal(err)
	}
	c.crash(2)
	c.start(2)
	time.Sleep(time.Second)
}

func TestReplicaWhoseFenceIsAhead(t *testing.T) {
	for lead, votes := range map[time.Duration]bool{8 * time.Hour: true, 1000 * time.Hour: false} {
		t.Run(lead.String(), func(t *testing.T) {
			simtest.Run(t, 1, func(t *testing.T) {
				c := threeKeepingTime(nil)
				defer c.end()
				c.leaveFenceAhead(t, lead)
				s := c.nodes[2].current().Lifecycle.Status()
				blamed := strings.Contains(fmt.Sprint(s.Reasons), "replace it")
				if s.Voting != votes || blamed == votes {
					t.Fatalf("voting is %v, want %v; reasons: %q", s.Voting, votes, s.Reasons)
				}
				if votes {
					c.without0(t)
				} else if followed := time.Until(c.nodes[0].clusterTime()); followed > time.Minute {
					t.Errorf("the others have followed by %s", followed)
				}
			})
		})
	}
}

func TestLoneNodeDoesNotBelieveItsClock(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := threeKeepingTime(nil)
		defer c.end()
		c.set(t, 0, "key", "before")
		for i := range c.nodes {
			c.crash(i)
		}
		c.nodes[0].skew.Store(int64(8 * time.Hour))
		c.start(0)
		time.Sleep(time.Minute)
		c.start(1)
		time.Sleep(time.Minute)
		if r := c.ask(t, 0, record.Op{Kind: record.Get, Key: []byte("key")}); !strings.Contains(r.Detail, "clock") {
			t.Errorf("with two clocks that differ, a get returns %+v", r)
		}
		c.start(2)
		time.Sleep(time.Second)
		for i, n := range c.nodes {
			c.set(t, i, "key", "after")
			if lead := time.Until(n.current().Fence.Reserved()); lead > timekeeper.Bound {
				t.Errorf("the fence of node %d is %s ahead", i, lead)
			}
		}
	})
}

// logAcrossSteps writes before, during and after a step of all clocks, with a restart and a snapshot in each phase. It
// returns the first fault of a restore.
func logAcrossSteps(t *testing.T, by time.Duration, mutate func(*Config), points *excuses) (fault error) {
	s := logScenarios()["crashes"]
	s.config.KeepsTime, s.config.Faults, s.config.Skew = true, Faults{}, time.Second
	if mutate != nil {
		mutate(&s.config)
	}
	simtest.Run(t, 1, func(*testing.T) {
		r, random := s.start(1), rng{seed: 1}
		defer r.stop()
		var times []time.Time
		for phase, skew := range []time.Duration{0, by, 0} {
			r.c.setClocks(skew)
			r.c.crash(phase)
			r.c.start(phase)
			time.Sleep(time.Second)
			r.snapshot(&random)
			for k := range 24 {
				r.write(r.c.nodes[k%3].current(), fmt.Sprint("key", k), fmt.Sprint(phase))
			}
			time.Sleep(2 * time.Second)
			for _, base := range r.c.bucket.complete {
				_, values := r.restore(base, time.Time{})
				r.check("latest point", values, time.Now(), time.Now())
			}
			times = append(times, time.Now())
			time.Sleep(2 * time.Second)
		}
		for i, at := range times {
			point, values := r.restore(r.c.bucket.complete[0], at)
			_, ambiguous := point.Ambiguous()
			points.count(ambiguous && i > 0)
			if !ambiguous || i == 0 {
				r.check("point in time", values, at, at)
			}
		}
		fault = r.fault
	})
	return fault
}

func TestLogAcrossStepsOfAllClocks(t *testing.T) {
	var points excuses
	for _, by := range []time.Duration{8 * time.Hour, -8 * time.Hour} {
		if err := logAcrossSteps(t, by, nil, &points); err != nil {
			t.Errorf("a step of %s: %v", by, err)
		}
	}
	points.limit(t, "points in time were ambiguous", 50)
}

func TestMutantClusterTimeGoesBack(t *testing.T) {
	goesBack := func(cfg *Config) { adjust(cfg, func(_ *incarnation, o *member.Clocks) { o.Cluster = o.Now }) }
	mutant.Catch(t, "latest point: ", func() error { return logAcrossSteps(t, -8*time.Hour, goesBack, new(excuses)) })
}
