package store

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/test/memstore"
)

// batchStarts returns after how many of the same writes a store begins each batch for the table.
func batchStarts(t *testing.T) (starts []int) {
	bubble(t, nil, func(t *testing.T, s *Store, _ *memstore.Disk, _ *memstore.Table) {
		for i := 0; len(starts) < 40; i++ {
			before := s.appliedID.Load()
			put(t, s, fmt.Sprintf("%04d", i), 1, 400)
			synctest.Wait()
			if s.appliedID.Load() != before {
				starts = append(starts, i)
			}
			if s.Backlogged() {
				t.Errorf("the overlay is full after %d writes", i)
			}
		}
	})
	return starts
}

// Here a batch can begin at one of four chunks, so two replicas coincide in a quarter of their batches.
func TestReplicasDoNotApplyTogether(t *testing.T) {
	one, other := batchStarts(t), batchStarts(t)
	together := 0
	for i := range one {
		if one[i] == other[i] {
			together++
		}
	}
	if together > len(one)*8/10 {
		t.Errorf("%d of %d batches began at the same write", together, len(one))
	}
}

// delays returns the distinct results of measure in 30 stores that begin at the same time, which must lie in a range.
func delays(t *testing.T, change func(*Options), least, most time.Duration, measure func(*testing.T, *Store)) int {
	seen := map[time.Duration]bool{}
	for range 30 {
		bubble(t, change, func(t *testing.T, s *Store, _ *memstore.Disk, _ *memstore.Table) {
			began := time.Now()
			measure(t, s)
			took := time.Since(began)
			if took < least || took > most {
				t.Errorf("the work began after %v, want %v to %v", took, least, most)
			}
			seen[took] = true
		})
	}
	return len(seen)
}

func TestReplicasDoNotApplyTheirOverlaysOnTheSameMinute(t *testing.T) {
	n := delays(t, withBlobs, collectIdle/2, collectIdle+collectEvery, func(t *testing.T, s *Store) {
		putLarge(t, s, 1, 1)
		flushed(t, s)
		putLarge(t, s, 1, 2)
		for before := s.appliedID.Load(); s.appliedID.Load() == before; {
			synctest.Sleep(collectEvery)
		}
	})
	if n < 3 {
		t.Errorf("the overlays were applied at %d different times", n)
	}
}

func TestReplicasDoNotVerifyTogether(t *testing.T) {
	const hour = 3 * time.Second
	daily := func(o *Options) { o.VerifyEvery = 24 * hour }
	n := delays(t, daily, 23*hour, 24*hour, func(_ *testing.T, s *Store) {
		for before := s.verified.Load(); s.verified.Load() == before; {
			synctest.Sleep(hour / 10)
		}
	})
	if n < 3 {
		t.Errorf("the checks began at %d different times", n)
	}
}
