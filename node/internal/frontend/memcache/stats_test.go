package memcache

import (
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

// TestStatsDuringReset: stats never shows less than nothing, which would be 2^64 nearly.
func TestStatsDuringReset(t *testing.T) {
	s := NewServer(Options{Store: newModel()})
	var done atomic.Bool
	var others sync.WaitGroup
	others.Go(func() {
		for !done.Load() {
			for k := range s.resetAt {
				s.totals[0].n[k].Add(1)
			}
			s.reset()
		}
	})
	for range 60_000 {
		s.own(func(name, value string) {
			if n, err := strconv.ParseUint(value, 10, 64); slices.Contains(counterNames[:], name) && (err != nil || n > 1<<40) {
				t.Errorf("%s %s", name, value)
			}
		})
		if t.Failed() {
			break
		}
	}
	done.Store(true)
	others.Wait()
}

func TestShortStatsOmitKaisLines(t *testing.T) {
	names := func(short bool) (kept []string, own int) {
		o := permissive(newModel())
		o.ShortStats = short
		for line := range strings.Lines(pipeline(NewServer(o), "stats;")) {
			if strings.HasPrefix(line, "STAT kai_") {
				own++
			} else if words := strings.Fields(line); len(words) > 1 {
				kept = append(kept, words[1])
			}
		}
		return kept, own
	}
	full, ownInFull := names(false)
	if short, own := names(true); !slices.Equal(short, full) || own > 0 || ownInFull == 0 {
		t.Errorf("the short form has %q and %d of %d kai_ lines; want %q and none", short, own, ownInFull, full)
	}
}
