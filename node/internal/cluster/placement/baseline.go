package placement

import (
	"slices"
	"time"
)

const (
	// Probes start at multiples of probeEvery on the wall clock, so that all pacers of a cluster slow down together.
	// A pacer that probed alone would take the effect of the others' work for the clients' own latency.
	probeEvery = 20 * time.Second
	// probeAfter is how many measurements over the budget since the last such time justify a probe.
	probeAfter = 4
	// A probe lasts probeFor, and until it has probeSamples measurements. It ignores those that began in the first
	// probeSettle, while queues drain and other pacers slow down.
	probeFor, probeSettle, probeSamples = 2500 * time.Millisecond, 500 * time.Millisecond, 2
	// baselineSamples is how many measurements make up a baseline at most.
	baselineSamples = 8
	// baselineMargin is the smallest rise above the baseline that counts. It exceeds the usual step of the histogram.
	baselineMargin = 1.2
	// A probe may find a higher baseline only if riseShare of the measurements in at least riseAfter exceeded the
	// target. That has driven the work to its lowest rate, and has given lasting effects such as compactions time to
	// fade. While pacers regulate the latency, about 40% exceed it.
	riseShare, riseAfter = 0.6, 10 * time.Second
	// riseRoom lets later probes correct an estimate that was low by chance.
	riseRoom = 1.3
)

// baseline estimates the latency that slowing the work cannot remove. It measures while there is no work, and during
// probes, which hold the work at its lowest rate.
type baseline struct {
	budget time.Duration
	skew   time.Duration // of the wall clock, in tests
	// tolerated is the latency up to which slowing the work does not help, or 0 if slowing it meets the budget.
	tolerated time.Duration
	// limit bounds tolerated, unless mayRise is set.
	limit   time.Duration
	mayRise bool
	samples []time.Duration
	period  time.Time // the last multiple of probeEvery
	probe   time.Time // when the current probe began, or zero
	recent  measurements
}

// measurements counts the measurements outside probes.
type measurements struct {
	since                       time.Time
	all, overBudget, overTarget int
}

// measurement is the clients' latency between two times. It is not ok if there were too few requests.
type measurement struct {
	from, to time.Time
	latency  time.Duration
	ok       bool
}

// target returns the latency above which the work must slow down.
func (b *baseline) target() time.Duration { return max(b.budget, b.tolerated) }

func (b *baseline) probing() bool { return !b.probe.IsZero() }

// observeIdle takes a measurement while there is no work. Other pacers may be holding the latency near the budget, so
// it counts only if nearly all measurements exceed the budget.
func (b *baseline) observeIdle(m measurement) {
	b.probe, b.period, b.recent = time.Time{}, m.to.Add(b.skew).Truncate(probeEvery), measurements{since: m.to}
	if !m.ok {
		return
	}
	b.add(m.latency)
	b.limit = 0
	b.mayRise = len(b.samples) >= probeSamples && slices.Sorted(slices.Values(b.samples))[len(b.samples)/4] > b.budget
	b.estimate()
}

// observeWork takes a measurement during work, and starts and ends probes.
func (b *baseline) observeWork(m measurement) {
	if b.probing() {
		if m.ok && m.from.Sub(b.probe) >= probeSettle-paceEvery/2 { // ticks are not exact
			b.add(m.latency)
		}
		if m.to.Sub(b.probe) >= probeFor-paceEvery/2 && len(b.samples) >= probeSamples {
			b.probe = time.Time{}
			b.estimate()
		}
		return
	}
	r := &b.recent
	if m.ok {
		r.all++
		if m.latency > b.budget {
			r.overBudget++
		}
		if m.latency > b.target() {
			r.overTarget++
		}
	}
	period := m.to.Add(b.skew).Truncate(probeEvery)
	if period.Equal(b.period) {
		return
	}
	enough := m.to.Sub(r.since) >= riseAfter
	b.period, b.mayRise = period, enough && float64(r.overTarget) >= riseShare*float64(r.all)
	if r.overBudget >= probeAfter {
		b.probe, b.samples = m.to, b.samples[:0]
	} else if enough {
		b.tolerated, b.limit = 0, 0
	}
	if enough {
		*r = measurements{since: m.to}
	}
}

func (b *baseline) add(latency time.Duration) {
	if len(b.samples) == baselineSamples {
		b.samples = slices.Delete(b.samples, 0, 1)
	}
	b.samples = append(b.samples, latency)
}

// estimate uses a high sample, so that noise seldom exceeds the result. Of many, the highest may be an outlier.
func (b *baseline) estimate() {
	sorted := slices.Sorted(slices.Values(b.samples))
	high := sorted[len(sorted)-1-len(sorted)/6]
	if high <= b.budget {
		b.tolerated, b.limit = 0, 0
		return
	}
	tolerated := baselineMargin * float64(high)
	if b.mayRise {
		b.limit = time.Duration(riseRoom * tolerated)
	}
	b.tolerated = min(time.Duration(tolerated), b.limit)
}
