package lifecycle

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// A node is slow for its first 15 minutes. Rollouts must see it ready at first, and again at times that do not depend
// on its start, so that all slow nodes are ready together.
func TestASlowNodeIsUnreadyWithPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		midnight := time.Now()
		time.Sleep(3 * time.Minute)
		f, started := &fake{}, time.Now()
		m := f.machine(nil)
		m.Attach(Cluster{
			Partitions: 64, Topology: f, Voting: func() bool { return true }, Unreachable: func() int { return 0 },
			Unloaded:  func() string { return "" },
			Suffering: func() bool { return time.Since(started) < 15*time.Minute },
		})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() { _ = m.Run(ctx) }() // returns nil
		var changes []time.Duration
		for wasReady := true; time.Since(started) < time.Hour; time.Sleep(time.Second) {
			s := m.Status()
			if s.Ready != wasReady {
				wasReady, changes = s.Ready, append(changes, time.Since(midnight))
			}
			if s.Ready == slices.Contains(s.Reasons, SlowReason) || s.Lifecycle.State != string(Serving) {
				t.Fatalf("after %s: %+v", time.Since(started), s)
			}
		}
		if got := fmt.Sprint(changes); got != "[3m30s 10m0s 10m30s 18m0s]" {
			t.Errorf("readiness changed at %s", got)
		}
	})
}
