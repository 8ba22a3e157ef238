package backup

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// Snapshots and prunes alternate for three weeks, which includes a pause of five days.
func TestRetentionByAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // starts on Saturday, 2000-01-01
		_, b := newFaultBucket(1)
		h := newHeld(50, 10)
		o := PruneOptions{Keep: 2, Grace: time.Hour, Retention: Retention{Hourly: 3, Daily: 4, Weekly: 3}}
		states := map[string][testPartitions]map[string]string{}
		var done Pruned
		step := func(count int, pause time.Duration) {
			for range count {
				name := time.Now().UTC().Format("02T15:04")
				h.set("key1", name)
				takeWith(t, layered(b, h), name)
				states[name] = h.clone()
				var err error
				done, err = Prune(t.Context(), b, o)
				check(t, err)
				time.Sleep(pause)
			}
		}
		step(28, 12*time.Hour)
		time.Sleep(5 * 24 * time.Hour)
		step(12, 20*time.Minute)
		var kept, recent []string
		for _, s := range done.Retained {
			m, err := Open(t.Context(), b, s.Snapshot)
			check(t, err)
			same(t, restored(t, b, m), states[s.Snapshot])
			if kept = append(kept, s.Snapshot); s.Recent {
				recent = append(recent, s.Snapshot)
			}
		}
		want := []string{
			"03T00:00", "10T00:00", // Mondays
			"12T00:00", "13T00:00", "14T00:00", "20T00:00", // days; the last is also the first of its week
			"20T01:00", "20T02:00", "20T03:00", "20T03:20", "20T03:40",
		}
		all, err := List(t.Context(), b)
		if err != nil || len(all) != len(want) || !slices.Equal(kept, want) || !slices.Equal(recent, want[9:]) {
			t.Errorf("%d snapshots (%v); kept %v, of which %v are recent", len(all), err, kept, recent)
		}
	})
}
