package sim

import (
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/test/simtest"
)

// A node whose disk hangs cannot follow a configuration, and looks healthy. What it is the first member of moves all the same: else, one after the other, such partitions
// would take all places of those that move at a time, and no dead node of the cluster would be replaced.
func TestMovesEndThoughADiskHangs(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := NewCluster(Config{Seed: 1, Nodes: 4, Founders: 3, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 1, Timeout: time.Second, Moving: true, Gossiping: true})
		defer c.end()
		c.set(t, 0, "key", "value")
		time.Sleep(time.Second)
		c.nodes[0].hangs.Store(true)
		time.Sleep(time.Second)
		if err := c.nodes[1].current().Topology.Mover().Move(t.Context(), 0, []ring.NodeID{nodeID(0), nodeID(1), nodeID(3)}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		for _, i := range []int{1, 3} {
			if conf := c.nodes[i].current().Table.Configuration(0); conf.Epoch != 3 || !conf.Has(nodeID(3)) {
				t.Errorf("node %d: %+v", i, conf)
			}
			c.want(t, i, "key", "value")
		}
	})
}
