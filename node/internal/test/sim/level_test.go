package sim

import (
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/test/simtest"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// A node was too busy to forget a deletion that the others have forgotten. It keeps that until it looks for such itself, perhaps after the next snapshot. Replicas count as alike
// meanwhile: else no cluster could be sealed until then. What they lack otherwise still counts.
func TestLevelThoughOneHasNotForgotten(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := NewCluster(Config{Seed: 1, Nodes: 3, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 1, Timeout: time.Second})
		defer c.end()
		key := []byte("key")
		c.set(t, 0, "key", "value")
		c.set(t, 0, "stays", "value")
		if r := c.ask(t, 0, record.Op{Kind: record.Delete, Key: key}); r.Status != record.Deleted {
			t.Fatalf("%+v", r)
		}
		time.Sleep(time.Minute)
		dead, err := c.nodes[0].current().Replica.Dead(0, nil, time.Second, 10)
		if err != nil || dead.Count != 1 {
			t.Fatalf("%+v %v", dead, err)
		}
		ask := func(i int, confirm bool) {
			t.Helper()
			done := make(chan message.Reply, 1)
			call := &message.Call{Completion: completion(func(call *message.Call) { done <- call.Reply })}
			call.Request = message.Request{Kind: message.Purge, Digest: confirm, Epoch: 1, Ballot: dead.Fence, Items: dead.Items}
			c.nodes[i].current().Replica.Send(call)
			if r := <-done; r.Status != message.OK || len(r.Items) != 1 || r.Items[0] != 1 {
				t.Fatalf("node %d, confirm %v: %s %v", i, confirm, r.Status, r.Items)
			}
		}
		for i := range 3 {
			ask(i, true)
		}
		ask(0, false)
		ask(1, false)
		for i, n := range c.nodes {
			if leaves, err := n.current().Repairer.Level(t.Context(), 0); leaves != 0 || err != nil {
				t.Errorf("node %d: %d leaves differ, %v", i, leaves, err)
			}
		}

		c.crash(2)
		c.set(t, 0, "missed", "value")
		c.start(2)
		time.Sleep(time.Second)
		late := c.nodes[2].current().Repairer
		if leaves, err := late.Level(t.Context(), 0); leaves == 0 || err != nil {
			t.Errorf("a node that has missed a write: %d leaves differ, %v", leaves, err)
		}
		if leaves, err := late.Level(t.Context(), 0); leaves != 0 || err != nil {
			t.Errorf("a node that has taken over what it had missed: %d leaves differ, %v", leaves, err)
		}
	})
}
