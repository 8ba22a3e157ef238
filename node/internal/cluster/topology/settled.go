package topology

import (
	"cmp"
	"context"
	"fmt"
	"slices"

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
		planner := placement.Planner(g.o.Membership.View())
		plan, err = query.Ask[intention](ctx, g.Queries, planner, topicPlanned, g.o.Self)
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
