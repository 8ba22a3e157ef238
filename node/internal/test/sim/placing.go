package sim

import (
	"slices"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/cluster/topology"
)

// moverTick is how often movers look for something to do, if the scenario does not say.
const moverTick = 7 * time.Millisecond

func (i *incarnation) configurations() []ring.Configuration { return cluster.Configurations(i.Table) }

func (i *incarnation) adopt(p ring.Partition, conf ring.Configuration) {
	topology.Adopt(i.Replica, p, conf)
}

// tuneMover disables planning from gossip in scenarios where the nemesis or the test chooses the moves.
func (i *incarnation) tuneMover(o *placement.Options) {
	c := i.c
	if c.ReplaceAfter > 0 {
		return
	}
	nobody := func(ring.NodeID) bool { return false }
	o.Plan, o.Gone, o.Full = nil, nobody, nobody
	o.Everybody = func() []ring.NodeID { return nil }
	if c.Gossiping {
		o.Everybody = c.alive
	}
	if c.Plan {
		o.Plan, o.Gone, o.Everybody = i.plan, c.gone, c.alive
	}
}

// plan is placement's Plan: the first of the holders that live plans for all of them.
func (i *incarnation) plan(current []ring.Configuration) [][]ring.NodeID {
	holders := *i.c.holders.Load()
	if alive := i.c.alive(); len(alive) == 0 || alive[0] != i.id {
		return nil
	}
	preferred := ring.WeightedLists(holders, len(current), i.c.Quorum.N, 32)
	return placement.Plan(current, preferred, holders, i.c.Quorum.N)
}

// gone is placement's Gone.
func (c *Cluster) gone(id ring.NodeID) bool {
	return !slices.ContainsFunc(*c.holders.Load(), func(n ring.Weighted) bool { return n.ID == id })
}

// alive lists the nodes whose process runs, by id; not to be changed.
func (c *Cluster) alive() []ring.NodeID { return *c.living.Load() }

// count updates the list of live nodes after a start or a crash.
func (c *Cluster) count() {
	var ids []ring.NodeID
	for _, n := range c.nodes {
		if inc := n.current(); inc != nil && inc.alive() {
			ids = append(ids, n.id)
		}
	}
	c.living.Store(&ids)
}
