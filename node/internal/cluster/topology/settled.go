package topology

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/cluster/query"
)

const (
	// topicPlanned asks the planner what it has yet to move. The question is the asking node's ID.
	topicPlanned = "planned"
	// topicCapacity asks how many partitions a node's disk could hold.
	topicCapacity = "capacity"
	// plannerPatience is the time in which a planner that cannot be asked has begun any move that it plans.
	plannerPatience = 30 * time.Second
)

// intention is the answer to topicPlanned.
type intention struct {
	// Informed means that the planner knows where the partitions are, and has taken the asking node into account.
	Informed bool `json:"informed"`
	// Moves counts the partitions that are moving or wait to.
	Moves int `json:"moves"`
}

// Gate decides whether the cluster can spare a node. Its reasons and messages are those of console.Settlement.
type Gate struct {
	*Topology
	Queries *query.Service
	// Room returns the bytes that this node's disk can take.
	Room func() int64
	// HandsOver means that nodes hand over their partitions when they stop. Hooked means that their group waits for
	// that, and launches further nodes meanwhile.
	HandsOver, Hooked bool

	mu             sync.Mutex
	unchanged      forecastKey
	unchangedSince time.Time
}

// AnswerQueries lets the gates of other nodes ask this one.
func (g *Gate) AnswerQueries() {
	query.Handle(g.Queries, topicCapacity, func(context.Context, struct{}) (int, error) { return g.capacity(), nil })
	query.Handle(g.Queries, topicPlanned, func(_ context.Context, asker ring.NodeID) (intention, error) {
		view := g.o.Membership.View()
		info, _ := view.Find(asker)
		informed := g.Informed() && info.Alive && info.Slot >= 0 && placement.Planner(view) == g.o.Self
		f := g.forecast()
		return intention{Informed: informed, Moves: f.moving + f.planned}, nil
	})
}

// Unplaced returns why the partitions are not where they should be, or nothing. unfit says why the replicas of a node
// do not count, as a phrase that follows its ID.
func (g *Gate) Unplaced(ctx context.Context, unfit func(ring.NodeID) string) (reason, message string) {
	f := g.forecast()
	if short, cause := shortOfReplicas(f.current, g.o.Founding.Quorum.N, g.o.Membership.View(), unfit); short > 0 {
		return console.UnsettledReplicas,
			fmt.Sprintf("%d of %d partitions lack a replica: %s; see kai doctor", short, len(f.current), cause)
	}
	plan, err := intention{Informed: true, Moves: f.moving + f.planned}, error(nil)
	if f.moving == 0 && g.Informed() {
		plan, err = g.askPlanner(ctx, f)
	}
	switch {
	case plan.Moves > 0:
		return console.UnsettledMoving, fmt.Sprintf("%d partitions are moving and %d wait to move; "+
			"kai ring --watch shows the progress", f.moving, plan.Moves-f.moving)
	case err != nil:
		return console.UnsettledUninformed, "the node that plans the moves does not answer: " + err.Error()
	case !g.Informed() || !plan.Informed:
		return console.UnsettledUninformed, reasonUninformed
	}
	return "", ""
}

// askPlanner returns what the planner intends. One of a release up to 0.6.0 cannot be asked, and may plan differently:
// this node's forecast stands in for it only until nothing has happened for plannerPatience.
func (g *Gate) askPlanner(ctx context.Context, f *forecast) (intention, error) {
	plan, err := query.Ask[intention](ctx, g.Queries, placement.Planner(g.o.Membership.View()), topicPlanned, g.o.Self)
	if !errors.Is(err, query.ErrUnsupported) {
		return plan, err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.unchanged != f.key {
		g.unchanged, g.unchangedSince = f.key, time.Now()
	}
	if time.Since(g.unchangedSince) >= plannerPatience {
		return intention{Informed: true}, nil
	}
	return intention{Informed: true, Moves: f.planned}, nil
}

// shortOfReplicas counts the partitions that have an unfit member, or fewer than n members although a node could join
// them. A cluster of fewer than n nodes can therefore settle. cause describes the first such partition.
func shortOfReplicas(
	current []ring.Configuration, n int, view *ring.View, unfit func(ring.NodeID) string,
) (short int, cause string) {
	lack := func(members []ring.NodeID) string {
		for _, id := range members {
			if why := unfit(id); why != "" {
				return fmt.Sprintf("node %s %s", id, why)
			}
		}
		if len(members) >= n {
			return ""
		}
		for _, info := range view.Nodes {
			if info.Alive && !info.Draining && !info.Full && !info.Hung && !slices.Contains(members, info.ID) {
				return fmt.Sprintf("node %s has yet to receive its replicas", info.ID)
			}
		}
		return ""
	}
	for _, c := range current {
		if why := lack(c.Members); why != "" {
			short++
			cause = cmp.Or(cause, why)
		}
	}
	return short, cause
}
