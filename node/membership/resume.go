package membership

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"kai/node/ring"
)

// Resumer is a Registry whose clusters can hibernate.
type Resumer interface {
	// TakeOver ends the hibernated generation, unless its own nodes have resumed first. Ground tells the outcome.
	TakeOver(ctx context.Context) error
}

const (
	// gatherFor is how long fewer than Expect nodes wait for another before they resume a hibernated cluster.
	gatherFor = 3 * time.Second
	// deferFor is how long empty nodes leave the cluster to old nodes that are running, which need no download.
	deferFor = 15 * time.Second
)

// gathering tracks the nodes that could resume a hibernated cluster together.
type gathering struct {
	most  int       // empty nodes seen at once
	grown time.Time // when most last grew
	// began is when this node learned of the hibernation. oldInSight is true while a node of that cluster is alive.
	began      time.Time
	oldInSight bool
}

// hibernated reports whether the registry's cluster waits for either its old nodes or empty ones.
func (g *genesis) hibernated() bool { return g.ground != nil && g.ground.Hibernated }

// resumable reports whether the next generation continues a hibernated one, and so may start with fewer nodes.
func (g *Ground) resumable() bool { return g != nil && (g.Hibernated || g.TakenOver) }

// fits reports whether a proposal has an acceptable number of nodes.
func (g *genesis) fits(f *ring.Founding) bool {
	return len(f.Nodes) == g.expect || len(f.Nodes) < g.expect && g.ground.resumable()
}

// withoutSleepers removes the nodes of a hibernated cluster. A node that joined them would add nothing to their
// quorums, and could no longer resume from the bucket.
func (g *genesis) withoutSleepers(live []peer) []peer {
	if !g.hibernated() {
		g.gathering.began = time.Time{}
		return live
	}
	if g.gathering.began.IsZero() {
		g.gathering.began = g.now
	}
	all := len(live)
	live = slices.DeleteFunc(live, func(p peer) bool { return p.ClusterID == g.ground.Founded.ClusterID })
	g.gathering.oldInSight = len(live) < all
	return live
}

// enough reports whether so many empty nodes may bootstrap now.
func (g *genesis) enough(nodes int) bool {
	if nodes > g.gathering.most {
		g.gathering.most, g.gathering.grown = nodes, g.now
	}
	if nodes >= g.expect || !g.ground.resumable() {
		return nodes >= g.expect
	}
	if nodes < g.ground.MinNodes {
		g.say("room", slog.LevelError, "the hibernated cluster does not fit on the disks of so few nodes; "+
			"start more nodes, enlarge the disks, or delete the directory named superseded from them",
			"nodes", nodes, "needed", min(g.ground.MinNodes, g.expect))
		return false
	}
	return g.now.Sub(g.gathering.grown) >= gatherFor
}

// wantTakeOver has the registry asked for the hibernated cluster. Every empty node asks, so that each learns the
// outcome at once.
func (g *genesis) wantTakeOver() {
	if g.gathering.oldInSight && g.now.Sub(g.gathering.began) < deferFor {
		g.say("waiting", slog.LevelInfo, "the cluster is hibernating: waiting briefly for its old nodes to resume it")
		return
	}
	g.say("takeover", slog.LevelInfo, "the cluster is hibernating: resuming it from the bucket")
	g.takeOver = true
}

// takeOver asks the registry for a hibernated cluster. It belongs to the goroutine of survey.
func (m *Membership) takeOver(ctx context.Context) {
	r, ok := m.options.Registry.(Resumer)
	if !ok {
		return
	}
	attempt, cancel := context.WithTimeout(ctx, 3*m.options.Timing.Claim) // it lists the snapshot's packs
	defer cancel()
	if err := r.TakeOver(attempt); err != nil && ctx.Err() == nil {
		const fix = "; if the snapshot is damaged, start the old nodes on their disks, or run " +
			"kai backup seal --lost with an older snapshot"
		m.log.Error("cannot resume the hibernated cluster; retrying", "error", err.Error()+fix)
		m.unregistered.Store(&trouble{"cannot resume the hibernated cluster: " + err.Error() + fix, time.Now()})
		select {
		case <-ctx.Done():
		case <-time.After(5 * m.options.Timing.Survey):
		}
	}
}
