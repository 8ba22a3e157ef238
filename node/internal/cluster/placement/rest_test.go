package placement

import (
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
)

func TestIdleMoverRestsUntilTheViewChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const tick = 200 * time.Millisecond
		var plans atomic.Int64
		changed := make(chan struct{})
		m := newMover(Options{
			Self: "a", Partitions: 1, Quorum: ring.Quorum{N: 1, R: 1, W: 1}, Moves: 1, Tick: tick,
			Logger:    slog.New(slog.DiscardHandler),
			Everybody: func() []ring.NodeID { return nil },
			Changed:   func() <-chan struct{} { return changed },
			Configuration: func(ring.Partition) ring.Configuration {
				return ring.Configuration{Epoch: 1, Members: ids("a")}
			},
			Plan: func([]ring.Configuration) [][]ring.NodeID {
				plans.Add(1)
				return [][]ring.NodeID{ids("a")}
			},
		})
		go func() { _ = m.Run(t.Context()) }()
		plansIn := func(ticks time.Duration) int64 {
			before := plans.Load()
			synctest.Sleep(ticks * tick)
			return plans.Load() - before
		}
		busy := plansIn(restAfter)
		resting := plansIn(10 * restTicks)
		changed <- struct{}{}
		if woken := plansIn(10); busy != restAfter || resting != 10 || woken != 10 {
			t.Errorf("%d plans at first, %d at rest and %d after a change", busy, resting, woken)
		}
	})
}
