package main

import (
	"strings"
	"testing"
	"time"
)

func TestDurationFlagsAcceptDays(t *testing.T) {
	for name, flag := range map[string]string{"create": "wait", "seal": "wait", "prune": "grace"} {
		cmd, _, err := app{}.backupCommand().Find([]string{name})
		if err != nil {
			t.Fatal(err)
		}
		for text, want := range map[string]time.Duration{"2d": 48 * time.Hour, "1h30m": 90 * time.Minute, "0": 0} {
			err := cmd.Flags().Set(flag, text)
			if got, _ := cmd.Flags().GetDuration(flag); err != nil || got != want {
				t.Errorf("%s --%s %s: got %v, %v", name, flag, text, got, err)
			}
		}
		code, _, errs := command(t, nil, nil, "backup", name, "--"+flag, "90")
		if code != exitUsage || !strings.Contains(errs, "has no unit") {
			t.Errorf("%s --%s 90: exit code %d: %s", name, flag, code, errs)
		}
	}
}
