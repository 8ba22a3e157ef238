package drain

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// slowSnapshots never ends a read-back by itself, nor with hangs a snapshot.
type slowSnapshots struct {
	Snapshots
	hangs bool
}

func (s slowSnapshots) FinalIncrement(ctx context.Context, _ string, _ func(int) time.Duration) error {
	if s.hangs {
		<-ctx.Done()
	}
	return ctx.Err()
}

func (slowSnapshots) ReadBackDue(ctx context.Context, _ string, _ func(int) time.Duration) bool {
	<-ctx.Done()
	return false
}

// Every case stops a single node whose read-back, or else whose snapshot, never ends by itself.
func TestWhatEndsTheOptionalWorkOfAnIdleStop(t *testing.T) {
	const second, never = time.Second, time.Hour
	for name, tt := range map[string]struct {
		blind, snapshotHangs bool
		client, signal, want time.Duration
	}{
		"a client ends the read-back":    {client: 5 * second, signal: never, want: 5 * second},
		"a signal ends the read-back":    {client: never, signal: 5 * second, want: 5 * second},
		"nobody waits":                   {client: never, signal: never, want: drainTimeout / 2},
		"clients cannot be seen":         {blind: true, signal: never, want: 3 * second},
		"a client ends the snapshot":     {snapshotHangs: true, client: 5 * second, signal: never, want: 5 * second},
		"not the snapshot of a shutdown": {snapshotHangs: true, client: 5 * second, signal: second, want: drainTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newWorld(t, 1, func(_ *Options, c *Cluster) {
					c.Snapshots = slowSnapshots{c.Snapshots, tt.snapshotHangs}
				}).node("a")
				defer time.AfterFunc(tt.signal, func() { close(n.signal) }).Stop()
				began := time.Now()
				clientWaits := func() bool { return time.Since(began) >= tt.client }
				if tt.blind {
					clientWaits = nil
				}
				result := n.StopIdle(t.Context(), n.signal, clientWaits)
				if took := time.Since(began); (took - tt.want).Abs() > second/2 {
					t.Errorf("the stop took %v, want %v:\n%s", took, tt.want, &n.log)
				}
				failed := tt.want == drainTimeout
				if (result.Snapshot == "") != tt.snapshotHangs || (result.Err != nil) != failed {
					t.Errorf("got %+v:\n%s", result, &n.log)
				}
			})
		})
	}
}
