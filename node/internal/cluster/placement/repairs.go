package placement

import (
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
)

// roster is what one plan knows about the nodes.
type roster struct {
	quorum ring.Quorum
	// running nodes are alive and have a disk that responds. staying nodes may hold partitions, even if they are down.
	running, staying, full replicas.Set
	zone                   map[ring.NodeID]string
}

func newRoster(q ring.Quorum, nodes []ring.Weighted, view *ring.View) roster {
	r := roster{
		quorum: q, running: replicas.Set{}, staying: replicas.Set{}, full: replicas.Set{},
		zone: map[ring.NodeID]string{},
	}
	for _, info := range view.Nodes {
		r.running[info.ID], r.full[info.ID] = info.Alive && !info.Hung, info.Full
	}
	for _, node := range nodes {
		r.staying[node.ID], r.zone[node.ID] = true, node.Zone
	}
	return r
}

func (r roster) down(id ring.NodeID) bool { return !r.running[id] }

// sound reports whether a node's replicas need no replacement.
func (r roster) sound(id ring.NodeID) bool { return r.running[id] && r.staying[id] }

// repairsFirst removes from a plan the optional changes that must wait for a repair. Plan treats a member that is down,
// but may return, like any other. It would move a survivor's replica to the replacement of that member, and the
// partition's quorum would then depend on the newest node.
func (r roster) repairsFirst(lists [][]ring.NodeID, current []ring.Configuration) {
	needed := r.neededForRepairs(current)
	for p, list := range lists {
		members := current[p].Members
		switch {
		case len(current[p].Next) > 0:
		case replicas.Count(members, r.sound) < max(len(members), len(list)):
			lists[p] = r.keepSound(list, members)
		case slices.ContainsFunc(without(members, list), r.full.Has): // relieving a full disk is not optional
		case slices.ContainsFunc(without(list, members), needed.Has):
			lists[p] = members
		}
	}
}

// awaitsRepair reports whether a member is down, no move replaces it yet, and the others could decide such a move.
func (r roster) awaitsRepair(c ring.Configuration) bool {
	keptDown := func(id ring.NodeID) bool { return r.down(id) && (len(c.Next) == 0 || slices.Contains(c.Next, id)) }
	return slices.ContainsFunc(c.Members, keptDown) && replicas.ReadWrite.MetJointly(r.quorum, c, r.running.Has)
}

// neededForRepairs returns the nodes that could take the place of a member that is down.
func (r roster) neededForRepairs(current []ring.Configuration) replicas.Set {
	waiting, held := 0, map[ring.NodeID]int{}
	for _, c := range current {
		if r.awaitsRepair(c) {
			waiting++
			for _, id := range c.Members {
				held[id]++
			}
		}
	}
	needed := replicas.Set{}
	for id := range r.staying {
		needed[id] = held[id] < waiting
	}
	return needed
}

// keepSound puts each sound member that list drops back, in the place of the incoming node whose zone is most crowded.
func (r roster) keepSound(list, members []ring.NodeID) []ring.NodeID {
	list = slices.Clone(list)
	crowd := func(id ring.NodeID) int {
		return replicas.Count(list, func(other ring.NodeID) bool { return r.zone[other] == r.zone[id] })
	}
	size := len(list)
	for _, id := range without(members, list) {
		if r.sound(id) {
			list = append(list, id)
		}
	}
	for len(list) > size {
		incoming := without(list, members)
		if len(incoming) == 0 {
			return list[:size] // the partition has more than N members
		}
		surplus := slices.MaxFunc(incoming, func(a, b ring.NodeID) int { return crowd(a) - crowd(b) })
		list = without(list, []ring.NodeID{surplus})
	}
	if sameNodes(list, members) {
		return members
	}
	return list
}

// without returns the nodes of list that are not among others.
func without(list, others []ring.NodeID) (rest []ring.NodeID) {
	for _, id := range list {
		if !slices.Contains(others, id) {
			rest = append(rest, id)
		}
	}
	return rest
}
