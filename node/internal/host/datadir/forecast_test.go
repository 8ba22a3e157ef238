package datadir

import (
	"testing"
	"time"
)

func TestForecast(t *testing.T) {
	const gb = 1 << 30
	hourly := func(d time.Duration) float64 { return (d % time.Hour).Hours() }
	for name, c := range map[string]struct {
		used  func(time.Duration) float64 // in gigabytes
		after time.Duration
		want  time.Duration
	}{
		"steady growth": {
			func(d time.Duration) float64 { return 2 * d.Hours() }, 10 * time.Hour, 40 * time.Hour,
		},
		"level, and then filling": {
			func(d time.Duration) float64 { return 20 + 20*max(0, d.Hours()-9) }, 10 * time.Hour, 3 * time.Hour,
		},
		"purged each hour": {func(d time.Duration) float64 { return 50 + 9*hourly(d) }, 630 * time.Minute, 0},
		"growth beside purges": {
			func(d time.Duration) float64 { return d.Hours() + hourly(d) }, 20 * time.Hour, 80 * time.Hour,
		},
		"a load that has ended":    {func(d time.Duration) float64 { return min(40*d.Hours(), 40) }, 8 * time.Hour, 0},
		"too soon after the start": {func(d time.Duration) float64 { return 40 * d.Hours() }, 10 * time.Minute, 0},
	} {
		var f forecast
		var room int64
		for start, d := time.Now(), time.Duration(0); d <= c.after; d += usageInterval {
			room = int64((100 - c.used(d)) * gb)
			f.add(start.Add(d), room)
		}
		if got := f.fullIn(room); (got-c.want).Abs() > c.want/10 || len(f.lows) > forecastSteps {
			t.Errorf("%s: full in %v, want %v; %d lows", name, got, c.want, len(f.lows))
		}
	}
}
