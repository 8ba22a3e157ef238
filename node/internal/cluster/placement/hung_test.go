package placement

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// hungDisk is a local replica that never answers.
type hungDisk struct{ taker }

func (*hungDisk) Send(*message.Call)                                            {}
func (*hungDisk) MarkPulled(ring.Partition, uint32, record.Ballot, func(error)) {}

func TestPullEndsWhenTheLocalDiskHangs(t *testing.T) {
	joint := ring.Configuration{Epoch: 2, Members: []ring.NodeID{"b", "c"}, Next: []ring.NodeID{"a", "b", "c"}}
	for name, c := range map[string]struct {
		members      int // with one, there is nothing to compare, and the pull hangs at its mark
		cancel, want time.Duration
	}{
		"timeout":        {2, time.Hour, 2 * time.Minute},
		"cancel":         {2, time.Second, time.Second},
		"cancel at mark": {1, time.Second, time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			joint := joint
			joint.Members = joint.Members[:c.members]
			self := &hungDisk{}
			peers := map[ring.NodeID]Replica{"a": self, "b": &source{}, "c": &source{}}
			m := newMover(Options{
				Self: "a", Partitions: 1, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Local: self,
				Configuration: func(ring.Partition) ring.Configuration { return joint },
				Peer:          func(id ring.NodeID) Replica { return peers[id] },
				Timeout:       time.Second, Logger: slog.New(slog.DiscardHandler),
			})
			ctx, cancel := context.WithTimeout(t.Context(), c.cancel)
			defer cancel()
			began := time.Now()
			if err := m.pull(ctx, 0, joint); err == nil || time.Since(began) > c.want {
				t.Errorf("%s: %v after %v", name, err, time.Since(began))
			}
		})
	}
}
