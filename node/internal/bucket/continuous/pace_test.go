package continuous

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestScansSlowDownOnlyIfClientsFeelThem(t *testing.T) {
	const ms, nodeRate = time.Millisecond, 1_000_000 // records a second
	for name, c := range map[string]struct {
		budget, duringScans time.Duration // the latter is 0 without gets
		least, most         float64
	}{
		"no gets":                {10 * ms, 0, 0.9 * nodeRate, nodeRate},
		"fast gets":              {10 * ms, 2 * ms, 0.9 * nodeRate, nodeRate},
		"fast gets, no budget":   {0, ms, 0.7 * nodeRate, nodeRate},
		"slowed gets, no budget": {0, 50 * ms, 0.9 * leastScanRate, 2 * leastScanRate},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const duration = 30 * time.Second
				start := time.Now().Add(time.Minute)
				pacer := NewPacer(c.budget, func() (time.Duration, bool) {
					if time.Now().Before(start) {
						return ms, c.duringScans > 0
					}
					return c.duringScans, c.duringScans > 0
				})
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				go func() { _ = pacer.Run(ctx) }()
				time.Sleep(time.Until(start))
				records := 0
				for ; time.Since(start) < duration; records += scanRecords {
					time.Sleep(time.Second * scanRecords / nodeRate)
					pacer.Spend(ctx, scanRecords*recordCost)
				}
				if rate := float64(records) / duration.Seconds(); rate < c.least || rate > c.most {
					t.Errorf("scanned %.0f records a second, want %.0f to %.0f", rate, c.least, c.most)
				}
			})
		})
	}
}
