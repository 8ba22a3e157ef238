package topology

import (
	"context"
	"fmt"
	"slices"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/replication/replicas"
)

// A rollout stops the next node as soon as the last new one is ready. A new node therefore waits until the partitions
// have their replicas again. Once it has seen that, it never waits again: a later failure of another node must not
// take it out of the load balancer.

const (
	// memberPatience is how many ticks a restarted member waits to hear whether it was replaced while it was down.
	memberPatience = 15
	// censusPause is the number of ticks between two censuses, after as many censuses one tick apart.
	censusPause = 5

	reasonUninformed = "this node has not yet heard from every live node where the partitions are"
)

// Census asks every node directly whether it votes, and whether it is leaving. Nodes that are down are in neither set.
type Census func(context.Context) (staying, leaving map[ring.NodeID]bool)

// Lacking explains why a rollout must not stop another node yet. It is empty once AwaitReplicas is satisfied.
func (t *Topology) Lacking() string {
	if reason := t.lacking.Load(); reason != nil {
		return *reason
	}
	return reasonUninformed
}

// Receiving reports whether AwaitReplicas has found partitions that lack a replica, and still waits for them.
func (t *Topology) Receiving() bool {
	reason := t.lacking.Load()
	return reason != nil && *reason != ""
}

// AwaitReplicas keeps Lacking current until it is empty or ctx ends. served says whether the node was ready in an
// earlier run.
//
// A node that has served, or that bootstrapped the cluster, waits only if it holds nothing. Otherwise a cluster that
// starts without one of its members would have no ready node until that member is replaced.
func (t *Topology) AwaitReplicas(ctx context.Context, served bool, census Census) {
	founder := slices.ContainsFunc(t.o.Founding.Nodes, func(n ring.Node) bool { return n.ID == t.o.Self })
	established := (served || founder) && t.isMember()
	publish := func(reason string) { t.lacking.Store(&reason) }
	for began, censuses := time.Now(), 0; ctx.Err() == nil; {
		pause := t.o.Tick / 10
		switch informed := t.Informed(); {
		case !informed && time.Since(began) < memberPatience*t.o.Tick:
		case established && t.isMember():
			publish("")
			return
		case !informed:
			pause = t.o.Tick
		default:
			established = false // the partitions that it receives from here on are no reason to stop waiting
			reason := t.shortfall(census(ctx))
			if publish(reason); reason == "" {
				return
			}
			if pause, censuses = t.o.Tick, censuses+1; censuses > censusPause {
				pause *= censusPause
			}
		}
		beat.Sleep(ctx, pause)
	}
}

// isMember reports whether this node has a complete replica of any partition.
func (t *Topology) isMember() bool {
	return slices.ContainsFunc(cluster.Configurations(t.o.Table), func(c ring.Configuration) bool {
		return slices.Contains(c.Members, t.o.Self)
	})
}

// shortfall describes the partitions that lack a replica which a running node could add. It is empty if there are none.
func (t *Topology) shortfall(staying, leaving map[ring.NodeID]bool) string {
	// This node counts even without room: it must not pass for the replacement that it cannot be.
	takers, full := []ring.NodeID{t.o.Self}, false
	for _, n := range t.o.Membership.View().Nodes {
		if n.ID == t.o.Self {
			full = n.Full
		} else if staying[n.ID] && !n.Full {
			takers = append(takers, n.ID)
		}
	}
	current, short := cluster.Configurations(t.o.Table), 0
	var down ring.NodeID
	for _, c := range current {
		if !lacksReplica(c, t.o.Founding.Quorum.N, staying, leaving, takers) {
			continue
		}
		short++
		for _, id := range c.Members {
			replaced := len(c.Next) > 0 && !slices.Contains(c.Next, id)
			if !staying[id] && !leaving[id] && !replaced {
				down = id
			}
		}
	}
	if short == 0 {
		return ""
	}
	reason := fmt.Sprintf("this node is waiting until %d of %d partitions have their replicas again",
		short, len(current))
	switch {
	case full:
		return reason + "; its disk has no room for them"
	case down != "":
		return fmt.Sprintf("%s; node %s is down, and is replaced at once if it stopped cleanly, "+
			"or else after KAI_REPLACE_AFTER", reason, down)
	}
	return reason + "; kai ring --watch shows the progress, and kai doctor what holds it up"
}

// lacksReplica reports whether fewer than n members stay although one of takers could become a member, or whether the
// partition is moving to a node that does not stay. Incoming members do not count, because they are still copying.
// A partition also lacks one unless a majority of its members has answered: the wait must not end during an outage
// merely because the nodes that could add a replica are down.
func lacksReplica(c ring.Configuration, n int, staying, leaving replicas.Set, takers []ring.NodeID) bool {
	if replicas.Count(c.Members, leaving.Has) == len(c.Members) {
		// A rollout has no member left to stop, and none of them is ready. The clients need their successors.
		return false
	}
	answered := replicas.Count(c.Members, func(id ring.NodeID) bool { return staying[id] || leaving[id] })
	if answered <= len(c.Members)/2 {
		return true
	}
	outside := func(id ring.NodeID) bool { return !slices.Contains(c.Members, id) }
	return replicas.Count(c.Members, staying.Has) < n && slices.ContainsFunc(takers, outside) ||
		slices.ContainsFunc(c.Next, func(id ring.NodeID) bool { return outside(id) && !staying[id] })
}
