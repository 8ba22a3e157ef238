package placement

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

const testBudget = 10 * time.Millisecond

// budgeted runs a pacer whose clients' latency is a function of the rate of work, in MiB a second.
func budgeted(t *testing.T, o PacerOptions, latency func(rate float64) time.Duration) (*Pacer, workFunc) {
	var done atomic.Int64
	o.Budget = testBudget
	if latency != nil {
		o.Latency = func() (time.Duration, bool) {
			return latency(float64(done.Swap(0)) / paceEvery.Seconds() / (1 << 20)), true
		}
	}
	p := NewPacer(o)
	go func() { _ = p.Run(t.Context()) }()
	return p, func(p *Pacer, d, perPage time.Duration) float64 {
		total := 0.0
		for end := time.Now().Add(d); time.Now().Before(end); total += 0.25 {
			p.Spend(context.Background(), 256<<10)
			time.Sleep(perPage)
			done.Add(256 << 10)
		}
		return total / d.Seconds()
	}
}

// workFunc spends pages that take perPage each for d, and returns its rate in MiB a second.
type workFunc = func(p *Pacer, d, perPage time.Duration) float64

// steep is a latency that exceeds the budget at any rate, because of the work.
func steep(rate float64) time.Duration { return time.Duration(rate * rate * 1e6) }

func TestPacerUsesTheLatencyBudget(t *testing.T) {
	// From 0.2 ms when idle, latency reaches the budget at 20 MiB/s.
	linear := func(rate float64) time.Duration { return time.Duration((0.2 + 0.49*rate) * 1e6) }
	constant := func(d time.Duration) func(float64) time.Duration { return func(float64) time.Duration { return d } }
	var requests atomic.Uint64
	for _, c := range []struct {
		name     string
		o        PacerOptions
		latency  func(float64) time.Duration
		perPage  time.Duration
		min, max float64
	}{
		{"far above the idle latency", PacerOptions{Most: 64 << 20}, linear, 0, 15, 21},
		{"work slower than the rate", PacerOptions{Most: 4 << 30}, linear, 8 * time.Millisecond, 15, 21},
		{"within the budget", PacerOptions{Most: 64 << 20, Busy: 1 << 20}, constant(9 * time.Millisecond), 0, 62, 65},
		{"slow for another reason", PacerOptions{Most: 64 << 20}, constant(time.Second), 0, 55, 65},
		{"too much at any rate", PacerOptions{Most: 64 << 20}, steep, 0, 3.9, 5},
		{"a higher floor", PacerOptions{Most: 64 << 20, Least: 8 << 20}, steep, 0, 7.9, 10},
		{"a limit below the floor", PacerOptions{Most: 1 << 20}, constant(time.Second), 0, 0.9, 1.1},
		{"no clients", PacerOptions{Most: 256 << 20}, nil, 0, 250, 258},
		{"only writers", PacerOptions{Most: 256 << 20, Served: func() uint64 { return requests.Add(100) }}, nil, 0, 31, 33},
	} {
		synctest.Test(t, func(t *testing.T) {
			p, work := budgeted(t, c.o, c.latency)
			time.Sleep(5 * time.Second)
			work(p, 3*time.Second, c.perPage)
			if rate := work(p, 20*time.Second, c.perPage); rate < c.min || rate > c.max {
				t.Errorf("%s: %.1f MiB/s, want %v to %v", c.name, rate, c.min, c.max)
			}
		})
	}
}

func TestUnbudgetedWorkSharesOnlyTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, work := budgeted(t, PacerOptions{Most: 64 << 20}, steep)
		work(p, 5*time.Second, 0)
		var yielding float64
		var wg sync.WaitGroup
		wg.Go(func() { yielding = work(p, 10*time.Second, 0) })
		pressing := work(p.Unbudgeted(), 10*time.Second, 0)
		if wg.Wait(); yielding > 4.2 || pressing < 58 || pressing+yielding > 65 {
			t.Errorf("%.1f MiB/s unbudgeted and %.1f within the budget, with a limit of 64", pressing, yielding)
		}
	})
}
