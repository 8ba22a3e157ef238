package placement

import (
	"context"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// clientModel describes nodes that each move data at up to 64 MiB/s, and whose clients feel the sum of that work.
type clientModel struct {
	nodes int
	// latency is the p99 in milliseconds, given the time since the moves began and their total rate in MiB/s.
	latency func(at time.Duration, rate float64) float64
	// noise is the standard deviation of the latency's logarithm, and spikes the share of tenfold measurements.
	noise, spikes float64
	// lag is the time constant with which the effect of work fades.
	lag time.Duration
	// ticks is how many of the pacer's intervals a measurement needs.
	ticks int
	// skew is the difference between the clocks of consecutive nodes.
	skew time.Duration
}

// run returns the mean rate of a node, and the median of the latency without noise, between from and to.
func (c clientModel) run(t *testing.T, seed uint64, from, to time.Duration) (rate, latency float64) {
	const step, page = 50 * time.Millisecond, 256 << 10
	var mu sync.Mutex
	var wg sync.WaitGroup
	var moved, counted float64 // MiB
	var history []float64      // the latency in each step
	random := rand.New(rand.NewPCG(seed, 0))
	time.Sleep(time.Duration(random.Int64N(int64(probeEvery))))
	began := time.Now().Add(5 * time.Second)
	ctx, cancel := context.WithDeadline(t.Context(), began.Add(to))
	defer cancel()
	for node := range c.nodes {
		random, calls, seen := rand.New(rand.NewPCG(seed, uint64(node+1))), 0, 0
		p := NewPacer(PacerOptions{Most: 64 << 20, Budget: testBudget, Latency: func() (time.Duration, bool) {
			mu.Lock()
			defer mu.Unlock()
			if calls++; calls%max(c.ticks, 1) != 0 {
				return 0, false
			}
			ms := 0.0
			for _, l := range history[seen:] {
				ms += l / float64(len(history)-seen)
			}
			if seen, ms = len(history), ms*math.Exp(c.noise*random.NormFloat64()); random.Float64() < c.spikes {
				ms *= 10
			}
			unit := math.Exp2(math.Floor(math.Log2(ms*1000))) / 4 // as the coordinator's histogram rounds
			return time.Duration(math.Floor(ms*1000/unit)*unit) * time.Microsecond, true
		}})
		p.baseline.skew = time.Duration(node) * c.skew
		phase := time.Duration(random.Int64N(int64(paceEvery)))
		wg.Go(func() { time.Sleep(phase); _ = p.Run(ctx) })
		for range 2 {
			wg.Go(func() {
				for time.Sleep(time.Until(began) + phase); ctx.Err() == nil; {
					p.Spend(ctx, page)
					mu.Lock()
					moved += float64(page) / (1 << 20)
					mu.Unlock()
				}
			})
		}
	}
	var latencies []float64
	for felt := 0.0; ctx.Err() == nil; time.Sleep(step) {
		mu.Lock()
		felt += (moved/step.Seconds() - felt) * step.Seconds() / max(c.lag, step).Seconds()
		history = append(history, c.latency(time.Since(began), felt))
		if time.Since(began) > from {
			counted, latencies = counted+moved, append(latencies, history[len(history)-1])
		}
		moved = 0
		mu.Unlock()
	}
	wg.Wait()
	slices.Sort(latencies)
	return counted / (to - from).Seconds() / float64(c.nodes), latencies[len(latencies)/2]
}

func TestPacerSlowsWorkOnlyIfThatHelps(t *testing.T) {
	type model = func(time.Duration, float64) float64
	linear := func(own, perMiB float64) model {
		return func(_ time.Duration, rate float64) float64 { return own + perMiB*rate }
	}
	// Above 40 MiB/s the disk is saturated, and no single node of four can relieve it.
	saturating := func(own float64) model {
		return func(_ time.Duration, rate float64) float64 { return own + 10*min(max(rate-40, 0), 20) }
	}
	change := func(before, after model) model {
		return func(at time.Duration, rate float64) float64 {
			if at < 30*time.Second {
				return before(at, rate)
			}
			return after(at, rate)
		}
	}
	const s, later, end = time.Second, 65 * time.Second, 175 * time.Second
	for _, c := range []struct {
		name string
		clientModel
		from, to            time.Duration
		minRate, maxLatency float64
	}{
		{"unrelated", clientModel{nodes: 1, latency: linear(40, 0), noise: 0.2}, 0, end, 42, 40},
		{"unrelated, short move", clientModel{nodes: 1, latency: linear(40, 0), noise: 0.1}, 0, 10 * s, 40, 40},
		{"unrelated, very noisy", clientModel{nodes: 1, latency: linear(40, 0), noise: 0.5, spikes: 0.05},
			0, end, 32, 40},
		{"unrelated, at the budget", clientModel{nodes: 1, latency: linear(11, 0), noise: 0.2}, later, end, 40, 11},
		{"unrelated, few gets", clientModel{nodes: 1, latency: linear(40, 0), noise: 0.1, ticks: 4}, 0, end, 30, 40},
		{"unrelated, four nodes", clientModel{nodes: 4, latency: linear(40, 0.01), noise: 0.2}, 0, end, 42, 44},
		{"cause", clientModel{nodes: 1, latency: linear(1, 0.45), noise: 0.2, spikes: 0.02}, 0, end, 13, 11},
		{"cause, lasting", clientModel{nodes: 1, latency: linear(1, 0.45), noise: 0.2, lag: 2 * s}, 0, end, 12, 12},
		{"cause, few gets", clientModel{nodes: 1, latency: linear(1, 0.45), noise: 0.2, ticks: 4}, 0, end, 12, 12},
		{"cause, four nodes", clientModel{nodes: 4, latency: linear(1, 0.15), noise: 0.2}, 0, end, 10, 11},
		{"cause, saturated", clientModel{nodes: 4, latency: saturating(2), noise: 0.2}, 0, end, 5, 10},
		{"cause, long lasting", clientModel{nodes: 1, latency: linear(1, 0.45), noise: 0.2, lag: 15 * s},
			0, end, 12, 12},
		{"cause, clocks differ", clientModel{nodes: 4, latency: linear(1, 0.15), noise: 0.2, skew: 3 * s},
			0, end, 10, 11},
		{"both, clocks differ slightly", clientModel{nodes: 4, latency: saturating(20), noise: 0.2, skew: s / 5},
			0, end, 5, 30},
		{"both", clientModel{nodes: 1, latency: linear(20, 1), noise: 0.1}, 0, end, 6, 34},
		{"both, four nodes", clientModel{nodes: 4, latency: saturating(20), noise: 0.2}, 0, end, 5, 30},
		{"load rises", clientModel{nodes: 4, latency: change(linear(1, 0.15), linear(40, 0)), noise: 0.2},
			later, end, 45, 40},
		{"load falls", clientModel{nodes: 4, latency: change(linear(300, 0), saturating(2)), noise: 0.2},
			later, later + 20*s, 4, 10},
		{"becomes the cause", clientModel{nodes: 4, latency: change(linear(20, 0), saturating(20)), noise: 0.2},
			33 * s, later, 4, 30},
	} {
		t.Run(c.name, func(t *testing.T) {
			for seed := range uint64(3) {
				synctest.Test(t, func(t *testing.T) {
					rate, latency := c.run(t, seed, c.from, c.to)
					t.Logf("seed %d: %.1f MiB/s at %.1f ms", seed, rate, latency)
					if rate < c.minRate || latency > c.maxLatency {
						t.Errorf("want at least %v MiB/s and at most %v ms", c.minRate, c.maxLatency)
					}
				})
			}
		})
	}
}
