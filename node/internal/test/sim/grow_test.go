package sim

import (
	"fmt"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// With 4:1:4 every replica answers reads alone. Three replicas, which is what a founding by three nodes or a recovery leaves, are asked by majorities, so that one of them may have missed
// what was written. They grow to four all the same, and whoever is asked then has it.
func growBeyondMajorities(t *testing.T) error {
	c := NewCluster(Config{Seed: 1, Nodes: 4, Founders: 3, Quorum: ring.Quorum{N: 4, R: 1, W: 4}, Partitions: 1, Timeout: time.Second, Moving: true, Gossiping: true})
	defer c.end()
	cut := func(on bool) {
		for i := range 2 {
			c.net.setCut(i, 2, on)
			c.net.setCut(2, i, on)
		}
	}
	key := []byte("key")
	c.set(t, 0, "key", "old")
	cut(true)
	c.set(t, 0, "key", "new")
	cut(false)
	time.Sleep(time.Second)
	if err := c.nodes[0].current().Topology.Mover().Move(t.Context(), 0, []ring.NodeID{nodeID(0), nodeID(1), nodeID(2), nodeID(3)}); err != nil {
		t.Fatal(err)
	}
	time.Sleep(5 * time.Second)
	for i, n := range c.nodes { // by what it holds itself, since a read that finds nothing certain asks others
		if conf := n.current().Table.Configuration(0); len(conf.Members) != 4 || len(conf.Next) > 0 {
			t.Errorf("node %d: %+v", i, conf)
		}
		r := c.tell(i, message.Request{Kind: message.Read, Epoch: 3, Key: key})
		var rec record.Record
		if err := record.Decode(key, r.Record, &rec); err != nil || string(rec.Value) != "new" {
			return fmt.Errorf("node %d holds %q: %s, %v", i, rec.Value, r.Status, err)
		}
	}
	return nil
}

func TestGrowthToMoreThanMajorities(t *testing.T) { checkScript(t, growBeyondMajorities) }

func TestMutantPullsOnlyToNewMembers(t *testing.T) {
	catchScript(t, `node 2 holds "old"`, growBeyondMajorities, "placement.Stayers")
}
