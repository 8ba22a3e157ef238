package placement

import (
	"slices"

	"kai/node/internal/base/ring"
)

// balanceCoordinators reorders planned member lists in place, so that each node comes first, and therefore
// coordinates, in its fair part of the partitions that it holds. Plan appends new members, which would otherwise leave
// all coordination with the survivor of a recovery or the first node of a cluster.
//
// A partition whose members change anyway is reordered at no cost, so those are used first. Any other takes a move
// that copies no data, and is reordered only for an imbalance above Slack. A partition that has never moved keeps the
// hash ring's order, so a new cluster starts at rest.
func balanceCoordinators(lists [][]ring.NodeID, current []ring.Configuration, nodes []ring.Weighted) [][]ring.NodeID {
	loads := make(map[ring.NodeID]*coordinatorLoad, len(nodes))
	for _, node := range nodes {
		loads[node.ID] = &coordinatorLoad{full: node.Full}
	}
	var changing, movedBefore [][]ring.NodeID
	for p, list := range lists {
		loads[list[0]].count++
		for _, id := range list {
			loads[id].fair += 1 / float64(len(list))
		}
		switch c := current[p]; {
		case len(c.Next) == 0 && !sameNodes(list, c.Members):
			changing = append(changing, list)
		case c.Epoch > 1:
			movedBefore = append(movedBefore, list)
		}
	}
	evenOut(changing, loads, 0)
	evenOut(append(changing, movedBefore...), loads, Slack)
	return lists
}

// coordinatorLoad is how many partitions a node coordinates, and how many it should.
type coordinatorLoad struct {
	count, fair float64
	full        bool
}

func (l *coordinatorLoad) excess() float64 { return l.count - l.fair }

// evenOut promotes the least loaded member of each list until no promotion helps. It terminates because each one
// lowers the sum of the squared excesses.
func evenOut(lists [][]ring.NodeID, loads map[ring.NodeID]*coordinatorLoad, slack float64) {
	for changed := true; changed; {
		changed = false
		for _, list := range lists {
			from := loads[list[0]]
			to, at := from, 0
			for i, id := range list {
				if l := loads[id]; !l.full && l.excess() < to.excess() {
					to, at = l, i
				}
			}
			if from.excess()-to.excess() > 1+rounding+slack*min(from.fair, to.fair) {
				list[0], list[at] = list[at], list[0]
				from.count--
				to.count++
				changed = true
			}
		}
	}
}

// reorderMustWait reports whether list only reorders members, one of which is down or full. Rebalancing coordinators
// is never urgent enough to reconfigure a degraded partition.
func reorderMustWait(list, members []ring.NodeID, view *ring.View) bool {
	if slices.Equal(list, members) || !sameNodes(list, members) {
		return false
	}
	return slices.ContainsFunc(members, func(id ring.NodeID) bool {
		info, _ := view.Find(id)
		return !info.Alive || info.Full
	})
}

func sameNodes(a, b []ring.NodeID) bool {
	return len(a) == len(b) && !slices.ContainsFunc(a, func(id ring.NodeID) bool { return !slices.Contains(b, id) })
}
