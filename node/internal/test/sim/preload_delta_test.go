package sim

import (
	"fmt"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/test/simtest"
	"kai/node/record"
)

// A new member takes a partition from the snapshot and only the later writes from its peers, although tombstones were
// purged since.
func TestMoveAfterSnapshotSendsOnlyTheChanges(t *testing.T) {
	const keys, deleted, changed = 2000, 100, 20
	simtest.Run(t, 1, func(t *testing.T) {
		c := NewCluster(Config{
			Seed: 1, Nodes: 4, Founders: 3, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 1, Timeout: time.Second,
			Moving: true, Repairing: true, PurgeAge: time.Millisecond, Snapshots: true, SlowLoads: true,
		})
		defer c.end()
		for i := range keys {
			c.set(t, 0, fmt.Sprint(i), "old")
		}
		for i := range deleted {
			c.ask(t, 0, record.Op{Kind: record.Delete, Key: fmt.Append(nil, keys-1-i)})
		}
		time.Sleep(20 * time.Second)
		c.snapshot(t)
		time.Sleep(10 * time.Second)
		first, joining := c.nodes[0].current(), c.nodes[3].current()
		if (graveyard{c, t}).stored(fmt.Sprint(keys-1)) > 0 {
			t.Fatal("nothing was purged")
		}
		for i := range changed {
			c.set(t, 0, fmt.Sprint(i), "new")
		}
		joint := first.Table.Configuration(0)
		joint.Epoch, joint.Next = joint.Epoch+1, []ring.NodeID{nodeID(0), nodeID(1), nodeID(3)}
		key := placement.DecisionKey(0, joint.Epoch, 1)
		if _, err := first.Coordinator.Decide(t.Context(), key, placement.AppendConfiguration(nil, joint)); err != nil {
			t.Fatal(err)
		}
		joining.adopt(0, joint)
		time.Sleep(10 * time.Second)
		if after := first.Table.Configuration(0); len(after.Next) > 0 || !after.Has(nodeID(3)) {
			t.Fatalf("not moved: %+v", after)
		}
		if sent := joining.Topology.Mover().Counters().Records.Load(); sent < changed || sent > 2*changed {
			t.Errorf("peers sent %d records for %d changes", sent, changed)
		}
		c.crash(0)
		c.want(t, 3, "0", "new")
		c.want(t, 3, fmt.Sprint(changed), "old")
		if r := c.ask(t, 3, record.Op{Kind: record.Get, Key: fmt.Append(nil, keys-1)}); r.Status == record.Found {
			t.Error("a deleted key is back")
		}
	})
}
