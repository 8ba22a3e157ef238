package quorum

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/confirmed"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
)

// probeEvery is the time between two probes, and the timeout of one. A contact outlasts both.
const probeEvery = confirmed.Life / 3

// KeepInTouch makes nearest reads possible until ctx ends. It sends nothing unless wanted reports that clients may use
// them. The coordinator must have its routes.
func (c *Coordinator) KeepInTouch(ctx context.Context, wanted func() bool, view func() *ring.View) {
	// Comparisons have their own goroutine, because a slow one must not delay a renewal.
	probed := make(chan struct{}, 1)
	var comparer sync.WaitGroup
	defer comparer.Wait()
	defer close(probed)
	comparer.Go(func() {
		for range probed {
			c.compareLeaves(ctx)
		}
	})
	var keys [][]byte
	for ctx.Err() == nil {
		next := time.Now().Add(probeEvery)
		if routes := c.routes.Load(); wanted() {
			if keys == nil {
				keys = probeKeys(routes.len)
			}
			c.chooseNearest(routes, view())
			c.probe(ctx, routes, view(), keys)
			select {
			case probed <- struct{}{}:
			default:
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(time.Until(next)):
		}
	}
}

// probeKeys returns a short key of each partition. A client could use it too, so a replica that withholds the partition
// or whose generation has ended refuses it.
func probeKeys(partitions int) [][]byte {
	keys := make([][]byte, partitions)
	for n, left := uint32(0), partitions; left > 0; n++ {
		key := binary.BigEndian.AppendUint32(nil, n)
		if p := ring.PartitionOf(ring.Hash(key), partitions); keys[p] == nil {
			keys[p] = key
			left--
		}
	}
	return keys
}

// probing is one probe of all local partitions.
type probing struct {
	c      *Coordinator
	routes *Routes
	began  time.Duration
	// By partition: who has yet to answer, and who serves it in this node's epoch.
	awaited, serving []mask
}

// probed is one node's answer about some partitions.
type probed struct {
	from       ring.NodeID
	partitions []ring.Partition
	reply      message.Reply
}

// probe renews or drops the contact of each local partition. A contact needs an answer from every live member, because
// any of them may coordinate writes. Those that serve the partition must include this node and both quorums.
func (c *Coordinator) probe(ctx context.Context, routes *Routes, view *ring.View, keys [][]byte) {
	pr := probing{c, routes, clock.Now(), make([]mask, routes.len), make([]mask, routes.len)}
	nodes, shared := pr.plan(view)
	var calls replicas.Calls[probed]
	for _, m := range nodes {
		for some := range slices.Chunk(shared[m.id], message.MaxItems) {
			q := message.Request{Kind: message.ReadMany, Era: c.Era(), Timeout: probeEvery}
			field.SetSender(&q, routes.self)
			field.LeafSums.Set(&q, true)
			for _, p := range some {
				item := message.Item{Epoch: routes.group(p).conf.Epoch, Digest: true, Key: keys[p]}
				q.Items = message.AppendItem(q.Items, item)
			}
			read := func(reply *message.Reply) probed { return probed{m.id, some, replicas.Copy(reply)} }
			calls.Queue(m.id, m.replica, q, read)
		}
	}
	for answer := range calls.Results(ctx) {
		pr.take(answer)
	}
}

// plan returns the nodes to ask, and the partitions for each. It drops the contacts that no answer could renew.
func (pr *probing) plan(view *ring.View) (nodes []*member, shared map[ring.NodeID][]ring.Partition) {
	alive := map[ring.NodeID]bool{pr.routes.self: true}
	for _, n := range view.Nodes {
		alive[n.ID] = alive[n.ID] || n.Alive
	}
	self, _ := view.Find(view.Self)
	shared = map[ring.NodeID][]ring.Partition{}
	for p := range ring.Partition(pr.routes.len) {
		g := pr.routes.group(p)
		if g.self < 0 || g.new != 0 || self.Full || self.Hung {
			pr.c.opts.Confirmed.Drop(p)
			continue
		}
		for i, m := range g.members {
			if !alive[m.id] && !m.replica.Healthy() {
				continue
			}
			if shared[m.id] == nil {
				nodes = append(nodes, &g.members[i])
			}
			shared[m.id] = append(shared[m.id], p)
			pr.awaited[p] |= 1 << i
		}
	}
	return nodes, shared
}

// take decides the partitions for which an answer is the last one, or is a failure of the link.
func (pr *probing) take(a probed) {
	pr.c.EnterEra(a.reply.LaterEra)
	status, items, table := a.reply.Status, a.reply.Items, pr.c.opts.Confirmed
	cutOff := status == message.Unreachable || status == message.TimedOut || status == message.Busy
	for _, p := range a.partitions {
		if cutOff {
			table.Drop(p) // the member stays awaited, so no other answer renews the contact
			continue
		}
		g := pr.routes.group(p)
		item, rest, valid := message.NextAnswer(items)
		items = rest
		if status == message.OK && valid && item.Status == message.OK {
			pr.serving[p] |= g.named(a.from)
		}
		pr.awaited[p] &^= g.named(a.from)
		switch {
		case pr.awaited[p] != 0:
		case pr.serving[p].has(g.self) && bothQuorums(g, pr.serving[p]):
			table.Renew(p, g.conf.Epoch, pr.began)
		default:
			table.Drop(p)
		}
	}
}
