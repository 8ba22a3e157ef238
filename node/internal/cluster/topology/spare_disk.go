package topology

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/dustin/go-humanize"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/query"
	"kai/node/internal/replication/replicas"
)

// This file has the part of the Gate that looks at the disks.

// Overcommitted returns why the disks of all nodes together cannot take a handover, or nothing. A group with a hook
// adds nodes until they can.
func (g *Gate) Overcommitted(ctx context.Context) (reason, message string) {
	f, n := g.forecast(), g.o.Founding.Quorum.N
	if !g.HandsOver || g.Hooked || len(f.nodes) <= n {
		return "", ""
	}
	var ids []ring.NodeID
	for _, node := range f.nodes {
		ids = append(ids, node.ID)
	}
	var capacities []int
	for _, a := range query.AskEach[int](ctx, g.Queries, ids, topicCapacity, func(ring.NodeID) any { return nil }) {
		if a.Err != nil {
			return console.UnsettledUninformed,
				fmt.Sprintf("node %s does not say how much room it has: %v", a.Node, a.Err)
		}
		capacities = append(capacities, a.Value)
	}
	if lacks := homeless(capacities, n*len(f.current)); lacks > 0 {
		return console.UnsettledNoRoom, fmt.Sprintf("whichever node leaves, the other disks lack room for %d of %d "+
			"replicas; use larger disks, or add a node", lacks, n*len(f.current))
	}
	return "", ""
}

// homeless counts the replicas that find no room once the node with the least capacity has left.
func homeless(capacities []int, replicas int) int {
	for _, c := range capacities {
		replicas -= c
	}
	return max(replicas+slices.Min(capacities), 0)
}

// capacity estimates how many partitions this node could hold, including those that it does.
func (g *Gate) capacity() int {
	f := g.forecast()
	held, _ := holdings(membersOf(f.current))
	own := int64(held[g.o.Self])
	perPartition := g.o.DataBytes() / max(own, 1)
	if own == 0 || perPartition == 0 {
		return len(f.current)
	}
	return int(min(own+max(g.Room(), 0)/perPartition, int64(len(f.current))))
}

// ShortOfSpace returns why the disks cannot spare a node, or nothing.
func (g *Gate) ShortOfSpace() (reason, message string) {
	f, view := g.forecast(), g.o.Membership.View()
	surplus := g.HandsOver && len(f.nodes) > g.o.Founding.Quorum.N // otherwise a node that stops keeps its partitions
	if surplus {
		if lacks := g.bytesToTakeOver(f) - max(g.Room(), 0); lacks > 0 {
			return console.UnsettledNoRoom, fmt.Sprintf("this node's disk lacks about %s for its share once another "+
				"node has left; use larger disks, or add a node", humanize.IBytes(uint64(lacks)))
		}
	}
	if surplus && g.Hooked {
		return "", ""
	}
	if count, full := dependOnEveryDisk(f.current, g.o.Founding.Quorum, view, g.HandsOver); count > 0 {
		return console.UnsettledFull, fmt.Sprintf("%d of %d partitions would refuse writes without one more node, "+
			"because the disk of node %s is full; see kai doctor", count, len(f.current), full)
	}
	return "", ""
}

// bytesToTakeOver estimates what this node would receive if the node left whose place it is most likely to take.
func (g *Gate) bytesToTakeOver(f *forecast) int64 {
	held, _ := holdings(membersOf(f.current))
	own, zone := held[g.o.Self], g.seen().Node(g.o.Self).Zone
	perPartition := g.o.DataBytes() / int64(max(own, 1))
	if most := int64(len(f.current)-own) * perPartition; own == 0 || most <= g.Room() {
		return 0
	}
	rank := func(n ring.Weighted) int {
		switch {
		case n.ID == g.o.Self:
			return -1
		case n.Zone == zone:
			return len(f.current) + held[n.ID]
		}
		return held[n.ID]
	}
	leaving := slices.MaxFunc(f.nodes, func(a, b ring.Weighted) int { return cmp.Compare(rank(a), rank(b)) })
	rest := slices.DeleteFunc(slices.Clone(f.nodes), func(n ring.Weighted) bool { return n.ID == leaving.ID })
	for i := range rest {
		rest[i].Full = rest[i].Full && rest[i].ID != g.o.Self // the plan would spare a full disk
	}
	after, _ := holdings(g.seen().Lists(f.current, rest))
	return int64(after[g.o.Self]-own) * perPartition
}

// dependOnEveryDisk counts the partitions whose write quorum needs each member with room, because another is full. With
// handsOver, it omits those for which a further node has room. full is one of the full members.
func dependOnEveryDisk(
	current []ring.Configuration, q ring.Quorum, view *ring.View, handsOver bool,
) (count int, full ring.NodeID) {
	isFull, takers := replicas.Set{}, []ring.NodeID(nil)
	for _, info := range view.Nodes {
		isFull[info.ID] = info.Full
		if handsOver && info.Alive && info.Slot >= 0 && !info.Full && !info.Hung && !info.Draining {
			takers = append(takers, info.ID)
		}
	}
	for _, c := range current {
		at := slices.IndexFunc(c.Members, isFull.Has)
		outside := func(id ring.NodeID) bool { return !slices.Contains(c.Members, id) }
		if at < 0 || slices.ContainsFunc(takers, outside) {
			continue
		}
		spared := slices.IndexFunc(c.Members, func(id ring.NodeID) bool { return !isFull[id] })
		remains := func(id ring.NodeID) bool { return spared >= 0 && !isFull[id] && id != c.Members[spared] }
		if !replicas.ReadWrite.Met(q, c.Members, remains) {
			count, full = count+1, c.Members[at]
		}
	}
	return count, full
}
