package topology

import (
	"time"

	"kai/node/internal/cluster/placement"
)

// leastMoveRate is the rate, in bytes a second, below which the latency budget does not slow moves. On a busy machine
// gets exceed the budget at any rate. A slower move would barely help them, and would put off the capacity that does.
const leastMoveRate = 16 << 20

// Pacing returns the options of the pacer for moves. See placement.PacerOptions for the arguments.
func Pacing(most int64, budget time.Duration, latency func() (time.Duration, bool)) placement.PacerOptions {
	o := placement.PacerOptions{Most: most, Budget: budget, Latency: latency}
	if budget > 0 {
		o.Least = leastMoveRate
	}
	return o
}
