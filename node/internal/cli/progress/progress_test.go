package progress

import (
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// work reports two of 100 packs each second, for the given time.
func work(t *testing.T, terminal bool, seconds int64) string {
	var out strings.Builder
	synctest.Test(t, func(*testing.T) {
		task := Reporter{&out, terminal}.Start("verifying", "packs")
		defer task.Finish()
		for i := range seconds {
			task.Update(2*i, 100)
			time.Sleep(time.Second)
		}
	})
	return out.String()
}

func TestPlainLines(t *testing.T) {
	if out := work(t, false, 5); out != "" {
		t.Errorf("quick work printed %q", out)
	}
	want := "verifying: 20 of 100 packs (2.0/s, 40s left)\nverifying: 40 of 100 packs (2.0/s, 30s left)\n"
	if out := work(t, false, 25); out != want {
		t.Errorf("got %q, want %q", out, want)
	}
}

func TestBarShowsRateAndTimeLeft(t *testing.T) {
	out := work(t, true, 11)
	if !strings.Contains(out, "(20/100, 2 packs/s) [10s:40s]") || !strings.HasSuffix(out, " \r") {
		t.Errorf("got %q", out)
	}
}

func TestNullDeviceIsNoTerminal(t *testing.T) {
	f, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if IsTerminal(f) {
		t.Errorf("%s counts as a terminal", os.DevNull)
	}
}

func TestSize(t *testing.T) {
	for bytes, want := range map[int64]string{0: "0 B", 20 << 10: "20 KiB", 3 << 19: "1.5 MiB"} {
		if got := Size(bytes); got != want {
			t.Errorf("Size(%d) = %q, want %q", bytes, got, want)
		}
	}
}

func TestUnknownTotal(t *testing.T) {
	for terminal, want := range map[bool]string{false: "listing: 20 keys (2.0/s)\n", true: "(20/-, 2 keys/s)"} {
		var out strings.Builder
		synctest.Test(t, func(*testing.T) {
			task := Reporter{&out, terminal}.Start("listing", "keys")
			defer task.Finish()
			for i := range int64(11) {
				task.Count(2 * i)
				time.Sleep(time.Second)
			}
		})
		if !strings.Contains(out.String(), want) {
			t.Errorf("got %q, want %q", out.String(), want)
		}
	}
}
