package quorum

import (
	"sync"
	"sync/atomic"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/pace"
	"kai/node/record"
)

// roster is the nodes of the routes. It connects them with their speeds, and finds those that are down.
type roster struct {
	anyDown atomic.Bool

	mu    sync.Mutex
	nodes map[ring.NodeID]*rosterEntry
}

type rosterEntry struct {
	replica   Replica
	pace      *pace.Node
	unhealthy bool // at the last look
}

// bind completes the groups that no coordinator has used yet.
func (r *roster) bind(routes *Routes, table *pace.Table) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if routes.bound {
		return
	}
	routes.bound = true
	known := r.nodes
	if routes.whole || known == nil {
		r.nodes = map[ring.NodeID]*rosterEntry{}
	}
	for _, g := range routes.fresh {
		for i := range g.members {
			m := &g.members[i]
			e := r.nodes[m.id]
			if e == nil {
				if e = known[m.id]; e == nil {
					e = &rosterEntry{pace: table.Node(m.id)}
				}
				r.nodes[m.id] = e
			}
			if e.replica = m.replica; m.pace == unbound {
				m.pace = e.pace
			}
		}
	}
	if routes.whole {
		table.Retain(func(id ring.NodeID) bool { return r.nodes[id] != nil || id == routes.self })
	}
}

// look marks the nodes as down that were unhealthy at the last look too. A link that merely reconnects is not.
func (r *roster) look() {
	r.mu.Lock()
	defer r.mu.Unlock()
	anyDown := false
	for _, e := range r.nodes {
		unhealthy := !e.replica.Healthy()
		down := unhealthy && e.unhealthy
		e.pace.Down.Store(down)
		if unhealthy {
			e.pace.WasAbsent.Store(true)
		}
		e.unhealthy, anyDown = unhealthy, anyDown || down
	}
	r.anyDown.Store(anyDown)
}

// downFor returns the members of g that a client's operation should not wait for. Kai's own operations wait for all,
// because their timeouts also pace their retries.
func (c *Coordinator) downFor(g *Group, op *record.Op) (down mask) {
	if !c.roster.anyDown.Load() || !isClients(op) {
		return 0
	}
	for i := range g.members {
		if m := &g.members[i]; m.pace.Down.Load() && !m.replica.Healthy() {
			down |= 1 << i
		}
	}
	return down
}

// quorumDown reports whether op should fail at once.
func (c *Coordinator) quorumDown(g *Group, op *record.Op) bool {
	down := c.downFor(g, op)
	return down != 0 && !(g.reads(g.all()&^down) && g.writes(g.all()&^down))
}
