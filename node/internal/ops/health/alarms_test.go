package health

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/console"
)

func TestAlarmsRepeatWhileTheirConditionsLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		a := alarms{log: slog.New(slog.NewTextHandler(&log, nil))}
		for _, c := range []struct {
			verdict, finding string
			lasts            time.Duration
			alarm            string
			lines            int
		}{
			{console.Degraded, "", 50 * time.Second, "", 0},
			{console.Healthy, "no_backups", time.Hour, "", 0},
			{console.Degraded, "", 10*time.Minute + time.Second, "kai/shop/degraded", 10},
			{console.Unavailable, "", 5 * time.Minute, "kai/shop/unavailable", 5},
			{console.Healthy, "disk_low", 3*time.Minute + time.Second, "kai/shop/disk", 3},
		} {
			log.Reset()
			for began := time.Now(); time.Since(began) < c.lasts; time.Sleep(5 * time.Second) {
				findings := []console.Finding{{ID: c.finding}}
				a.observe(console.Health{Cluster: "shop", Verdict: c.verdict, Findings: findings})
			}
			text := log.String()
			if strings.Count(text, "\n") != c.lines || strings.Count(text, "alarm="+c.alarm) != c.lines {
				t.Errorf("%+v:\n%s", c, text)
			}
		}
	})
}

func TestDiskThatFillsFastIsLow(t *testing.T) {
	for _, c := range []struct {
		free   int64
		fullIn time.Duration
		low    bool
	}{{14, 0, true}, {30, 0, false}, {30, time.Hour, true}, {30, 24 * time.Hour, false}, {90, time.Hour, false}} {
		r := &Report{DiskFullIn: c.fullIn}
		if r.DiskSizeBytes, r.DiskFreeBytes = 100, c.free; runsOut(r) != c.low {
			t.Errorf("%+v", c)
		}
	}
}
