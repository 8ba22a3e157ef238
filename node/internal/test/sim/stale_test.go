package sim

import (
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/test/simtest"
)

// A move is decided, but whoever proposed it never hears so; then the nodes that it would bring go away for good. The next who wants to move that partition finds
// the old decision. A partition that followed it could decide nothing any more.
func TestDecisionOfLongAgo(t *testing.T) { decidedInVain(t, 5*time.Second) }

// The same where they have gone just now, and everybody takes them for healthy still. (Seeds 4893 and 8156 of "nodes leave and join, to fewer than N".)
func TestDecisionForWhoHasJustGone(t *testing.T) { decidedInVain(t, 0) }

func decidedInVain(t *testing.T, ago time.Duration) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := NewCluster(Config{Seed: 1, Nodes: 6, Founders: 3, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 1, Timeout: time.Second, Moving: true, Gossiping: true})
		defer c.end()
		c.set(t, 0, "key", "value")
		joint := ring.Configuration{Epoch: 2, Members: c.first[0].Members, Next: []ring.NodeID{nodeID(0), nodeID(3), nodeID(4)}}
		if _, err := c.nodes[0].current().Coordinator.Decide(t.Context(), placement.DecisionKey(0, 2, 1), placement.AppendConfiguration(nil, joint)); err != nil {
			t.Fatal(err)
		}
		c.crash(3)
		c.crash(4)
		time.Sleep(ago)
		next := []ring.NodeID{nodeID(0), nodeID(1), nodeID(5)}
		for range 2 { // the first finds the old decision
			if err := c.nodes[0].current().Topology.Mover().Move(t.Context(), 0, next); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
		}
		if now := c.nodes[1].current().Table.Configuration(0); len(now.Next) > 0 || !now.Has(nodeID(5)) {
			t.Errorf("not moved: %+v", now)
		}
		c.want(t, 2, "key", "value")
	})
}
