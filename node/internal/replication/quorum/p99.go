package quorum

import (
	"math/bits"
	"sync/atomic"
	"time"
)

// latencyCounts counts how long gets took, in steps of a quarter of a doubling from 1 µs on.
type latencyCounts struct {
	counts [latencySteps]atomic.Uint64
}

const (
	latencySteps = 4 * 26 // to a minute
	// minSamples is how many counts can tell something of their slowest hundredth.
	minSamples = 100
)

func latencyStep(d time.Duration) int {
	us := uint64(max(d.Microseconds(), 1))
	n := bits.Len64(us) - 1
	quarter := 0
	if n >= 2 { // below 4 µs there are no quarters
		quarter = int(us>>(n-2)) & 3
	}
	return min(4*n+quarter, latencySteps-1)
}

// GetP99 returns a function that reports a lower bound of the 99th percentile of this node's gets since its last call,
// or false if there were too few. Each such function is for one goroutine.
func (c *Coordinator) GetP99() func() (d time.Duration, ok bool) {
	var seen [latencySteps]uint64
	return func() (d time.Duration, ok bool) { return c.latencies.since(&seen) }
}

// since tells of what was counted since seen, which it brings up to now unless that was too little.
func (t *latencyCounts) since(seen *[latencySteps]uint64) (d time.Duration, ok bool) {
	var fresh [latencySteps]uint64
	sum := uint64(0)
	for i := range fresh {
		fresh[i] = t.counts[i].Load() - seen[i]
		sum += fresh[i]
	}
	if sum < minSamples {
		return 0, false // they count next time
	}
	for i := range seen {
		seen[i] += fresh[i]
	}
	over := sum / 100
	for i := latencySteps - 1; i >= 0; i-- {
		if fresh[i] > over {
			base := time.Microsecond << (i / 4)
			return base + base*time.Duration(i%4)/4, true
		}
		over -= fresh[i]
	}
	return 0, false
}
