package main

import (
	"testing"
	"time"
)

func TestParseRestoreTime(t *testing.T) {
	now := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	for text, want := range map[string]time.Time{
		"latest": {}, "-10m": now.Add(-10 * time.Minute), "-1d": now.AddDate(0, 0, -1),
		"2026-03-01T12:00:00Z": now, "2026-03-01T12:30:00.5+01:00": now.Add(-30*time.Minute + time.Second/2),
	} {
		if got, err := parseRestoreTime(text, now); err != nil || !got.Equal(want) {
			t.Errorf("%s: %v, %v", text, got, err)
		}
	}
	for _, text := range []string{
		"", "10m", "-", "--10m", "-10", "now", "2026-03-01", "2026-03-01T11:00:00", "2026-03-01T12:00:01Z",
		"0001-01-01T00:00:00Z",
	} {
		if got, err := parseRestoreTime(text, now); err == nil {
			t.Errorf("%q was taken for %v", text, got)
		}
	}
}
