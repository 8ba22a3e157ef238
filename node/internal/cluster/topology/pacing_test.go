package topology

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/cluster/placement"
)

// Every second measurement exceeds the budget, whatever the move does. That is too few for the pacer to blame the
// clients, and enough to keep it at its lowest rate.
func TestMoveKeepsAUsefulRateBesideSlowClients(t *testing.T) {
	for _, c := range []struct{ limit, want float64 }{{64, 16}, {8, 8}} {
		synctest.Test(t, func(t *testing.T) {
			var calls atomic.Int64
			pacer := placement.NewPacer(Pacing(int64(c.limit)<<20, 10*time.Millisecond, func() (time.Duration, bool) {
				return time.Duration(5+30*(calls.Add(1)%2)) * time.Millisecond, true
			}))
			go func() { _ = pacer.Run(t.Context()) }()
			const watched = time.Minute
			moved := 0.0
			for end := time.Now().Add(watched); time.Now().Before(end); moved += 0.25 {
				pacer.Spend(t.Context(), 256<<10)
			}
			if rate := moved / watched.Seconds(); rate < 0.99*c.want || rate > 1.01*c.limit {
				t.Errorf("%.1f MiB/s with a limit of %v, want at least %v", rate, c.limit, c.want)
			}
		})
	}
}
