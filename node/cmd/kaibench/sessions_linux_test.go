package main

import (
	"io"
	"strings"
	"testing"
	"time"
)

func TestSessionsRejectsBadFlags(t *testing.T) {
	for _, flags := range []string{
		"-systems etcd-3", "-memory 128", "-lifetimes 3", "-ttl 1s", "-interval 10s", "-depth 0",
	} {
		if code := command(t.Context(), strings.Fields("sessions "+flags), io.Discard, io.Discard); code != exitUsage {
			t.Errorf("%s: exit %d, want %d", flags, code, exitUsage)
		}
	}
}

// steadyReport is that of 1,000 sessions a second, whose space and writes follow the formulas times a factor.
func steadyReport(factor func(second int) float64) *sessionsReport {
	const rate = 1000
	plan := &sessionsPlan{memory: 256 << 20, interval: time.Minute, purgeAfter: 10 * time.Second}
	result := sessionsResult{system: zonesKai, ttl: 200 * time.Second}
	disk, written := plan.sizing(rate, result.ttl, true)
	for second := range 800 {
		result.samples = append(result.samples, sessionSample{
			at: time.Unix(int64(second), 0), created: float64(rate * second),
			volumeCounts: volumeCounts{used: disk * factor(second), written: written * float64(second)},
		})
	}
	return &sessionsReport{plan: plan, results: []sessionsResult{result}}
}

func TestSessionsVerdict(t *testing.T) {
	for want, factor := range map[string]func(second int) float64{
		"":                   func(int) float64 { return 1.1 },
		"does not level off": func(second int) float64 { return float64(second) / 700 },
		"is wrong at":        func(int) float64 { return 2 },
	} {
		report := steadyReport(factor)
		if err := report.verdict(); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("want %q, got %v", want, err)
		}
		var out strings.Builder
		if report.print(&out); !strings.Contains(out.String(), "| Sessions a second; ratio | 1,000; 1.00 |") {
			t.Errorf("the table is wrong:\n%s", &out)
		}
	}
}
