package quorum

import (
	"sync/atomic"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
)

// Pressure says whether the replicas of a key are ready for bulk writes.
type Pressure uint8

const (
	// Ready means that a write quorum keeps up.
	Ready Pressure = iota
	// Backlogged means that a bulk writer should wait for the replicas' tables to catch up.
	Backlogged
	// NoQuorum means that too few replicas are healthy, so that waiting would only delay the failure.
	NoQuorum
)

// Pressure is a hint for admission control. Writers wait for a single replica with a backlog for one request timeout,
// which keeps it in step through a short stall. After that they wait only if the others are no write quorum, and the
// replica catches up by hints and repair. They do not wait for one that is already lagging.
func (c *Coordinator) Pressure(key []byte) Pressure {
	_, g := c.group(ring.Hash(key))
	if g == nil {
		return NoQuorum
	}
	var healthy, ready mask
	recent := false
	for i, m := range g.members {
		if !m.replica.Healthy() {
			continue
		}
		healthy |= 1 << i
		backlog := c.backlogOf(g, i)
		if backlog == 0 {
			ready |= 1 << i
		}
		recent = recent || backlog > 0 && backlog < c.opts.Timeout && !m.pace.Avoided(clock.Now(), 0)
	}
	switch {
	case !g.writes(healthy):
		return NoQuorum
	case recent || !g.writes(ready):
		return Backlogged
	}
	return Ready
}

// backlogOf returns for how long member i has had a backlog, or 0 if it has none.
func (c *Coordinator) backlogOf(g *Group, i int) time.Duration {
	if i == g.self {
		return c.backlog.age(c.opts.Backlogged)
	}
	return g.members[i].link.Backlog()
}

// localBacklog times the backlog of this node's store.
type localBacklog struct {
	since atomic.Int64 // when it was first seen, by clock.Now; 0: there is none
}

// age returns for how long the backlog has been seen, or 0 if there is none. backlogged may be nil.
func (b *localBacklog) age(backlogged func() bool) time.Duration {
	since := b.since.Load()
	if !backlogged() {
		if since != 0 {
			b.since.Store(0)
		}
		return 0
	}
	now := max(int64(clock.Now()), 1)
	if since == 0 {
		since = now
		b.since.Store(now)
	}
	return time.Duration(max(now-since, 1))
}
