package sim

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/placement"
	"kai/node/record"
)

// snapshot takes one of partition 0, whose cut is now.
func (c *Cluster) snapshot(t *testing.T) {
	t.Helper()
	s := &snapshot{cut: c.nodes[0].wall(), rows: make([][]item, 1)}
	r := rng{seed: c.seed}
	for range 40 {
		rows, err := c.upload(&r, 0)
		if err == nil {
			s.rows[0] = rows
			c.bucket.add(s)
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	t.Fatal("no snapshot")
}

// A new member is the first to follow a move. Before the old ones do, they may forget what has died, once a snapshot says so: the new member must not have
// chosen one of before by then.
func loadWhileMembersForget(t *testing.T) error {
	c := NewCluster(Config{Seed: 1, Nodes: 4, Founders: 3, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 1, Timeout: time.Second, Moving: true,
		Repairing: true, PurgeAge: time.Millisecond, Snapshots: true, SlowLoads: true})
	defer c.end()
	c.set(t, 0, "stays", "here")
	c.set(t, 0, "dies", "alive")
	c.snapshot(t)
	time.Sleep(time.Second)
	if r := c.ask(t, 0, record.Op{Kind: record.Delete, Key: []byte("dies")}); r.Status != record.Deleted {
		t.Fatalf("not deleted: %+v", r)
	}
	now := c.nodes[0].current().Table.Configuration(0)
	joint := ring.Configuration{Epoch: now.Epoch + 1, Members: now.Members, Next: []ring.NodeID{nodeID(0), nodeID(1), nodeID(3)}}
	key := placement.DecisionKey(0, joint.Epoch, 1)
	if _, err := c.nodes[0].current().Coordinator.Decide(t.Context(), key, placement.AppendConfiguration(nil, joint)); err != nil {
		t.Fatal(err)
	}
	c.nodes[3].current().adopt(0, joint)
	time.Sleep(100 * time.Millisecond)
	if c.nodes[0].current().Table.Configuration(0).Epoch < joint.Epoch { // a moving partition is in no snapshot
		c.snapshot(t)
	}
	time.Sleep(time.Second)
	purged := c.nodes[0].current().Repairer.Counters().Purged.Load()
	c.crash(0) // the new member will be in every quorum
	time.Sleep(10 * time.Second)
	after := c.nodes[1].current().Table.Configuration(0)
	if len(after.Next) > 0 || !after.Has(nodeID(3)) || c.nodes[3].current().Topology.Mover().Counters().LoadedRecords.Load() == 0 {
		t.Fatalf("not moved, or nothing loaded: %+v", after)
	}
	c.want(t, 1, "stays", "here")
	if r := c.ask(t, 1, record.Op{Kind: record.Get, Key: []byte("dies")}); r.Status == record.Found {
		return errors.New(deletedKeyBack)
	}
	if purged > 0 {
		return fmt.Errorf("%d records were purged", purged)
	}
	return nil
}

const deletedKeyBack = "a deleted key is back"

func TestLoadWhileMembersForget(t *testing.T) { checkScript(t, loadWhileMembersForget) }

func TestMutantChoosesASnapshotEarly(t *testing.T) {
	catchScript(t, deletedKeyBack, loadWhileMembersForget, "placement.LookLate")
}

// What a recovery gave up does not come back with a snapshot.
func loadAfterRecovery(t *testing.T) error {
	c := NewCluster(Config{Seed: 1, Nodes: 5, Founders: 3, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 1, Timeout: time.Second, Moving: true,
		Gossiping: true, Snapshots: true})
	defer c.end()
	c.set(t, 0, "key", "old")
	time.Sleep(time.Second)
	c.crash(2)
	c.set(t, 0, "key", "new")
	c.snapshot(t)
	c.crash(0)
	c.crash(1)
	c.start(2)
	time.Sleep(time.Second)
	c.recover(t, 3)
	time.Sleep(time.Second)
	c.want(t, 4, "key", "old")
	if err := c.nodes[2].current().Topology.Mover().Move(t.Context(), 0, []ring.NodeID{nodeID(2), nodeID(3), nodeID(4)}); err != nil {
		t.Fatal(err)
	}
	time.Sleep(3 * time.Second)
	if now := c.nodes[2].current().Table.Configuration(0); len(now.Members) != 3 || len(now.Next) > 0 {
		t.Fatalf("after the move: %+v", now)
	}
	c.crash(2)
	time.Sleep(time.Second)
	return c.reads(t, 4, "key", "old")
}

func TestLoadAfterRecovery(t *testing.T) { checkScript(t, loadAfterRecovery) }

func TestMutantLoadsAnEarlierGeneration(t *testing.T) {
	catchScript(t, `reads key as "new"`, loadAfterRecovery, "placement.Generation")
}

// Once the newest snapshot is damaged or gone, the ones before it have records alive that members have forgotten: a new member loads nothing of them.
func loadWithoutTheNewest(t *testing.T) error {
	c := NewCluster(Config{Seed: 1, Nodes: 4, Founders: 3, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 1, Timeout: time.Second, Moving: true,
		Gossiping: true, Repairing: true, PurgeAge: time.Millisecond, Snapshots: true})
	defer c.end()
	c.set(t, 0, "stays", "here")
	c.set(t, 0, "dies", "alive")
	c.snapshot(t)
	time.Sleep(time.Second)
	if r := c.ask(t, 0, record.Op{Kind: record.Delete, Key: []byte("dies")}); r.Status != record.Deleted {
		t.Fatalf("not deleted: %+v", r)
	}
	time.Sleep(time.Second)
	c.snapshot(t)
	time.Sleep(10 * time.Second)
	if (graveyard{c, t}).stored("dies") > 0 {
		t.Fatal("nothing forgotten")
	}
	c.bucket.mu.Lock()
	c.bucket.complete = c.bucket.complete[:1]
	c.bucket.mu.Unlock()
	if err := c.nodes[0].current().Topology.Mover().Move(t.Context(), 0, []ring.NodeID{nodeID(0), nodeID(1), nodeID(3)}); err != nil {
		t.Fatal(err)
	}
	time.Sleep(10 * time.Second)
	c.crash(0) // the new member will be in every quorum
	time.Sleep(time.Second)
	if after := c.nodes[1].current().Table.Configuration(0); len(after.Next) > 0 || !after.Has(nodeID(3)) {
		t.Fatalf("not moved: %+v", after)
	}
	c.want(t, 1, "stays", "here")
	if r := c.ask(t, 1, record.Op{Kind: record.Get, Key: []byte("dies")}); r.Status != record.NotFound {
		return fmt.Errorf("%s: %+v", deletedKeyBack, r)
	}
	return nil
}

func TestLoadWithoutTheNewest(t *testing.T) { checkScript(t, loadWithoutTheNewest) }

func TestMutantLoadsAnOldSnapshot(t *testing.T) {
	catchScript(t, deletedKeyBack, loadWithoutTheNewest, "load.PurgeFence")
}
