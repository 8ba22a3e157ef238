package fleet

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"testing"
	"time"
)

// falseAlarm bounds the chance that a set of seeds fails for an excuse whose true share is at its limit.
const falseAlarm = 1e-4

// usage sums up one excuse over a set of seeds.
type usage struct {
	tally
	// runs counts those that had an occasion, and shares is the sum of their excused shares. Runs are independent of
	// each other, whereas the occasions within a run are not.
	runs   int
	shares float64
}

func (u usage) mean() float64 { return u.shares / float64(u.runs) }

// exceeds reports whether the mean share is further above the limit than chance explains, by the Chernoff bound for a
// mean of independent values between 0 and 1. The more runs there are, the less excess it allows.
func (u usage) exceeds(limit float64) bool {
	mean := u.mean()
	if mean <= limit {
		return false
	}
	divergence := mean * math.Log(mean/limit)
	if mean < 1 {
		divergence += (1 - mean) * math.Log((1-mean)/(1-limit))
	}
	return math.Exp(-float64(u.runs)*divergence) < falseAlarm
}

type usages map[excuse]usage

func (all usages) add(run map[excuse]tally) {
	for kind, t := range run {
		if t.occasions == 0 {
			continue
		}
		u := all[kind]
		u.excused += t.excused
		u.occasions += t.occasions
		u.runs++
		u.shares += float64(t.excused) / float64(t.occasions)
		all[kind] = u
	}
}

// check reports each excuse, and fails the test for those that were used too often.
func (all usages) check(t *testing.T) {
	t.Helper()
	byText := func(a, b excuse) int { return cmp.Compare(a.what, b.what) }
	for _, kind := range slices.SortedFunc(maps.Keys(all), byText) {
		u := all[kind]
		line := fmt.Sprintf("%8d of %8d %s: mean share %.1f%% in %d runs, limit %.0f%%",
			u.excused, u.occasions, kind.what, 100*u.mean(), u.runs, 100*kind.limit)
		if u.exceeds(kind.limit) {
			t.Errorf("%s. Too many checks are excused: find out what has changed", line)
		} else {
			t.Log(line)
		}
	}
}

// meetEveryCheck gives each check that may be excused an occasion on which no excuse applies, under every schedule.
// The clients and the referee supply the occasions that have no step here.
func meetEveryCheck(e *episode) error {
	e.flushThrough(e.all()[0], 10*time.Second)
	if err := e.terminateAndReplace(e.all()[0], e.ample()); err != nil {
		return err
	}
	if err := e.playEpisode(Episode{Name: "sessions"}); err != nil {
		return err
	}
	repair := e.damagePack()
	e.together(e.all(), 0, func(m *machine) { m.terminate(e.ample()) })()
	e.launch(e.size, time.Second)
	if err := e.finishResume(repair); err != nil {
		return err
	}
	if err := e.awaitHealthy(); err != nil {
		return err
	}
	e.misleadOneClock()
	if err := e.awaitHealthy(); err != nil {
		return err
	}
	return e.surviveClocks(clockFault{by: 8 * time.Hour, lasts: 30 * time.Second})
}

// A few random plans may give a check no occasion, or excuse it every time, and still stay within its limit.
func TestEveryExcusableCheckRuns(t *testing.T) {
	plan := storyPlan(func(p *Plan) { p.BackupInterval, p.WrongClock = time.Minute, true })
	plan.Seed = setting(t, "SEED", plan.Seed)
	r := simulate(t, plan, inEpisode(meetEveryCheck))
	if r.Err != nil {
		report(t, plan, r)
		return
	}
	for _, kind := range allExcuses {
		if n := r.tallies[kind]; n.excused == n.occasions {
			t.Errorf("the check with the excuse %q never ran: it had %d occasions, and none without the excuse. "+
				"Find out what has changed, or add a step to meetEveryCheck", kind.what, n.occasions)
		}
	}
}

func TestExcessOfExcuses(t *testing.T) {
	kind := excuse{"checks are skipped", 0.4}
	for _, c := range []struct {
		name          string
		runs, excused int // each run has 100 occasions
		exceeds       bool
	}{
		{"a few runs prove nothing", 4, 100, false},
		{"a check that never runs", 20, 100, true},
		{"chance in a small set", 20, 70, false},
		{"a small excess in a large set", 5000, 44, true},
		{"the limit in a large set", 5000, 40, false},
		{"a large set far below the limit", 5000, 1, false},
	} {
		all := usages{}
		for range c.runs {
			all.add(map[excuse]tally{kind: {c.excused, 100}})
			all.add(map[excuse]tally{kind: {}})
		}
		if got := all[kind].exceeds(kind.limit); got != c.exceeds {
			t.Errorf("%s: exceeds is %t", c.name, got)
		}
	}
}
