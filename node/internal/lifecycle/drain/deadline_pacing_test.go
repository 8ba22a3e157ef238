package drain

import (
	"testing"
	"testing/synctest"
	"time"
)

// Peers learn of a hard deadline even if no quorum depends on the node. A lifecycle hook is extended only for a quorum.
func TestPeersKnowOfAHardDeadline(t *testing.T) {
	for _, tt := range []struct {
		stop string
		tune func(*Options, *Cluster)
		want bool
	}{
		{"a", nil, true}, {"a", notice(time.Minute, 0), true},
		{"a", notice(0, time.Minute), true}, {"ab", notice(0, time.Minute), false},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 6, tt.tune)
			expect := func(want bool) {
				for _, n := range w.nodes {
					if n.HasDeadline("a") != want || n.HasDeadline("c") {
						t.Errorf("node %s: want a deadline for a: %v, and none for c", n.o.Self, want)
					}
				}
			}
			time.AfterFunc(10*time.Second, func() { expect(tt.want) })
			w.stop(tt.stop)
			time.Sleep(time.Minute)
			expect(false)
		})
	}
}
