package nodetest

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/anishathalye/porcupine"

	"kai/node/internal/bucket/archive"
	"kai/node/internal/data/cluster"
	"kai/node/internal/data/keyspace"
	"kai/node/record"
	"kai/node/ring"
)

// withEras has a node's keyspace flush as in an upgraded cluster, if the cluster is configured so.
func (i *incarnation) withEras(o *keyspace.Options, c *keyspace.Cluster) {
	c.Heads = i.replica.Heads
	o.Without = i.c.withoutKeys
	if i.c.FlushTick > 0 {
		o.Upgraded, o.Tick = func() bool { return true }, i.c.FlushTick+time.Duration(i.index)*time.Microsecond
		o.TimedEras, o.FlushAll = func() bool { return !i.c.countedEras.Load() }, true
		c.Eras, c.Meta, c.Horizon = i.coordinator, i.volume, i.fence.Horizon
		c.LimitEra = func(era uint32) { i.replica.LimitEra(era); i.coordinator.LimitEra(era) }
		c.Nodes = func() []ring.NodeID { return cluster.LiveMembers(membership{i}.View()) }
	}
}

// settleEra precedes a recovery.
func (i *incarnation) settleEra(context.Context) error {
	var backedUp record.Cutoff
	if known := i.c.backedUp.Load(); known != nil {
		backedUp = *known
	}
	return i.keys.SettleEra(backedUp)
}

// eras is what a node's snapshots are filtered by.
func (i *incarnation) eras() archive.Eras {
	if i.c.FlushTick == 0 {
		return nil
	}
	return i.keys
}

// flusher sends flush_all to random nodes. The model takes each for one blind deletion of every key, at some instant
// before its reply or, if it failed, at any later time.
func (c *Cluster) flusher(h *history, id int, load Load) {
	r := rng{seed: mix(c.seed, 5151, uint64(id))}
	for range load.Flushes {
		cluster.Sleep(context.Background(), r.between(5*time.Millisecond, 200*time.Millisecond))
		inc := c.nodes[r.intn(len(c.nodes))].current()
		if inc == nil || !inc.alive() {
			continue
		}
		ctx, cancel := context.WithTimeout(inc.ctx, 2*c.Timeout)
		call := time.Since(h.start)
		err := inc.keys.FlushAll(ctx, 0)
		ret := time.Since(h.start)
		cancel()
		h.mu.Lock()
		if err != nil || !inc.alive() {
			ret = math.MaxInt64
		} else {
			h.flushes++
		}
		for k := range load.Keys {
			h.ops = append(h.ops, porcupine.Operation{
				ClientId: 1000 + len(h.ops), Call: int64(call), Return: int64(ret), Output: output{unknown: true},
				Input: input{kind: record.Delete, key: fmt.Sprintf("key%d", k), arg: "flush_all", from: call, to: ret},
			})
		}
		h.mu.Unlock()
	}
}
