package placement

import (
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
)

// relieve changes the planned lists whose members with room are no write quorum. It replaces as few full members as
// restore one, and none if that is impossible without crowding a zone. Balance would not do: a disk that is small,
// or that something else has filled, is full with less than its share.
func relieve(lists [][]ring.NodeID, nodes []ring.Weighted, q ring.Quorum) [][]ring.NodeID {
	if !slices.ContainsFunc(nodes, func(node ring.Weighted) bool { return node.Full }) {
		return lists
	}
	planned := make([]ring.Configuration, len(lists))
	for p, list := range lists {
		planned[p].Members = list
	}
	pl := newPlanner(planned, make([][]ring.NodeID, len(lists)), nodes, q.N)
	for p := range pl.lists {
		pl.relieve(p, replicas.Write.Size(q, pl.n))
	}
	return pl.result()
}

// relieve gives partition p need members with room, or leaves it unchanged. The members that hold most go first.
func (pl *planner) relieve(p, need int) {
	before := slices.Clone(pl.lists[p])
	full := slices.DeleteFunc(slices.Clone(before), func(i int) bool { return !pl.nodes[i].Full })
	slices.SortStableFunc(full, func(a, b int) int { return pl.load[b] - pl.load[a] })
	need -= len(before) - len(full)
	for _, from := range full {
		if need <= 0 {
			break
		}
		at := slices.Index(before, from)
		to := pl.pick(p, at)
		if to >= 0 && !pl.nodes[to].Full && pl.crowded(p, to, at) <= pl.crowded(p, from, at) {
			pl.replace(p, at, to)
			need--
		}
	}
	if need > 0 {
		for at, i := range before {
			pl.replace(p, at, i)
		}
	}
}
