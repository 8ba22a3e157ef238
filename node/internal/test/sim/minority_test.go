package sim

import (
	"context"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/test/simtest"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// tell sends a message to node i's replica and returns the answer.
func (c *Cluster) tell(i int, q message.Request) message.Reply {
	done := make(chan message.Reply, 1)
	q.Hash = ring.Hash(q.Key)
	c.nodes[i].current().Replica.Send(&message.Call{Request: q, Completion: completion(func(call *message.Call) {
		r := call.Reply
		r.Record = append([]byte(nil), r.Record...)
		done <- r
	})})
	return <-done
}

// What only one old member had accepted comes to a new member by the transfer, and then two of three hold it: a read takes it for chosen. But a round that
// others promised not to meet it may still be under way to a member that has not heard of the end of the move. Whatever was read must not go away.
func TestMinorityAmongMoves(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := NewCluster(Config{Seed: 1, Nodes: 4, Founders: 3, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 1, Timeout: time.Second, Gossiping: true})
		defer c.end()
		key := []byte("key")
		c.set(t, 0, "key", "1")
		time.Sleep(10 * time.Millisecond)
		propose := func(epoch uint32, slot uint16, value string) (record.Ballot, []byte) {
			stamp := record.NewStamp(record.Ticks(c.nodes[0].wall()), slot)
			time.Sleep(time.Millisecond)
			b := record.Ballot{Epoch: epoch, Stamp: stamp}
			return b, record.Append(nil, key, &record.Record{Ballot: b, Kind: record.Value, Version: stamp, CAS: stamp, Value: []byte(value)})
		}
		// 1. A coordinator appends x, and dies when its accept has reached node 0 alone.
		time.Sleep(2 * time.Second)
		b, x := propose(1, 5, "1x")
		for _, i := range []int{0, 1} {
			if r := c.tell(i, message.Request{Kind: message.Prepare, Epoch: 1, Key: key, Ballot: b}); r.Status != message.OK {
				t.Fatal(r.Status)
			}
		}
		if r := c.tell(0, message.Request{Kind: message.Accept, Epoch: 1, Key: key, Record: x}); r.Status != message.OK {
			t.Fatal(r.Status)
		}
		// 2. The partition begins to move from 0, 1, 2 to 0, 1, 3.
		if err := c.nodes[0].current().Topology.Mover().Move(t.Context(), 0, []ring.NodeID{nodeID(0), nodeID(1), nodeID(3)}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		// 3. Another appends y: 1, 2 and 3 promise. It dies when it has sent its accept to node 1, where it takes its time.
		b, y := propose(2, 6, "1y")
		for _, i := range []int{1, 2, 3} {
			r := c.tell(i, message.Request{Kind: message.Prepare, Epoch: 2, Key: key, Ballot: b})
			var rec record.Record
			if r.Status != message.OK || i != 3 && (record.Decode(key, r.Record, &rec) != nil || string(rec.Value) != "1") {
				t.Fatalf("node %d: %s %q", i, r.Status, rec.Value)
			}
		}
		// 4. Node 3 pulls. Node 1 is cut off; the others end the move.
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go func() { _ = c.nodes[3].current().Topology.Mover().Run(ctx) }()
		time.Sleep(2 * time.Second)
		if !c.nodes[3].current().Replica.Pulled(0, 2) {
			t.Fatal("not pulled")
		}
		cut := func(node int, on bool) {
			for i := range c.nodes {
				c.net.setCut(i, node, on)
				c.net.setCut(node, i, on)
			}
		}
		cut(1, true)
		go func() { _ = c.nodes[0].current().Topology.Mover().Run(ctx) }()
		time.Sleep(3 * time.Second)
		for i, epoch := range []uint32{3, 2, 3, 3} {
			if now := c.nodes[i].current().Table.Configuration(0).Epoch; now != epoch {
				t.Fatalf("node %d is at epoch %d", i, now)
			}
		}
		read := func() string {
			r := c.ask(t, 0, record.Op{Kind: record.Get, Key: key})
			if r.Status != record.Found {
				t.Errorf("read: status %d, %s", r.Status, r.Detail)
			}
			return string(r.Value)
		}
		was := read()
		// 5. The late accept; then node 1 is back, and 3 is cut off.
		r := c.tell(1, message.Request{Kind: message.Accept, Epoch: 2, Key: key, Record: y})
		cut(1, false)
		cut(3, true)
		time.Sleep(3 * time.Second)
		c.nodes[1].current().adopt(0, c.nodes[0].current().Table.Configuration(0)) // its mover would learn it
		time.Sleep(time.Second)
		if now := read(); now != was {
			t.Errorf("read %q, then %q, though nobody has written since (the late accept: %s)", was, now, r.Status)
		}
		stop()
	})
}
