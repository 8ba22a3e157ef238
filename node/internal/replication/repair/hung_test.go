package repair

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
)

// hungDisk is a local replica that never answers.
type hungDisk struct{ scripted }

func (*hungDisk) Send(*message.Call) {}

func TestPassEndsWhenTheLocalDiskHangs(t *testing.T) {
	for cancelAfter, want := range map[time.Duration]time.Duration{time.Hour: time.Minute, time.Second: time.Second} {
		synctest.Test(t, func(t *testing.T) {
			r := newRepairer(Options{
				Self: "a", Partitions: 1, Timeout: time.Second, Logger: slog.New(slog.DiscardHandler),
				Configuration: func(ring.Partition) ring.Configuration {
					return ring.Configuration{Epoch: 1, Members: []ring.NodeID{"a"}}
				},
				Peer: func(ring.NodeID) Replica { return &hungDisk{} },
			})
			ctx, cancel := context.WithTimeout(t.Context(), cancelAfter)
			defer cancel()
			began := time.Now()
			if r.Pass(ctx); time.Since(began) > want {
				t.Errorf("the pass took %v, want at most %v", time.Since(began), want)
			}
			if missed := r.Counters().Missed.Load(); ctx.Err() == nil && missed != 1 {
				t.Errorf("%d comparisons count as missed", missed)
			}
		})
	}
}
