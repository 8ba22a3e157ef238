package fleet

import (
	"crypto/sha256"
	"fmt"
	"testing"

	"kai/node/internal/test/simtest"
)

// TestReplay compares the packets, times and logs of SEEDS runs with those of another process.
func TestReplay(t *testing.T) {
	first := setting(t, "SEED", 1)
	simtest.CompareProcesses(t, int(setting(t, "SEEDS", 2)), func(i int) string {
		plan := NewPlan(first + uint64(i)).withAutoRecovery().withWrongClocks()
		var r Result
		simtest.Run(t, plan.Seed, func(*testing.T) { r = Run(plan) })
		return fmt.Sprintf("seed %d: packets %08x, log %.8x, %s, %d writes", plan.Seed, r.Trace,
			sha256.Sum256([]byte(r.Log)), r.Elapsed, r.Events["writes acknowledged"])
	})
}
