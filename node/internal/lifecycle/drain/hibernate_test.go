package drain

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
)

// A node can be ready before gossip has delivered the slots of its peers.
func TestStopWaitsForSlotsOnlyIfThereIsASnapshotToLoad(t *testing.T) {
	const gossipDelay = 5 * time.Second
	for _, fromSnapshot := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			delivered := time.Now().Add(gossipDelay)
			w := newWorld(t, 3, func(o *Options, c *Cluster) {
				o.Hibernate, c.FromSnapshot = true, fromSnapshot
				o.Gossip = editedGossip{o.Gossip, func(v *ring.View) {
					if time.Now().Before(delivered) {
						v.Nodes[1].Slot = -1
					}
				}}
			})
			w.stop("a")
			a := w.node("a")
			waited, logged := a.took >= gossipDelay, strings.Contains(a.log.String(), "hibernat")
			if waited != fromSnapshot || logged != fromSnapshot {
				t.Errorf("FromSnapshot is %t, and the stop took %v:\n%s", fromSnapshot, a.took, &a.log)
			}
		})
	}
}
