package keyspace

import (
	"context"
	"slices"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
)

// awaitNearestReaders delays the reply to an immediate flush until no nearest read can return what it has removed. Such
// a read meets no quorum, so its node must know of the flush. A node that does not answer stops trusting its flush
// state within a tick.
func (k *Keyspace) awaitNearestReaders(ctx context.Context, c *Cluster) error {
	if k.opts.NearestReaders == nil {
		return nil
	}
	nodes := k.opts.NearestReaders()
	if len(nodes) == 0 {
		return nil
	}
	_, members := c.configurations()
	nodes = append(nodes, members...)
	distrusted := time.Now().Add(k.opts.Tick)
	_, informed := k.exchange(c, slices.Clone(nodes), false, k.opts.Tick, func(a *answers) bool {
		return !slices.ContainsFunc(nodes, func(id ring.NodeID) bool { return a.status[id] != message.OK })
	})
	if !informed && !beat.Sleep(ctx, time.Until(distrusted)) {
		return ctx.Err()
	}
	return nil
}
