package placement

import (
	"slices"
	"time"

	"kai/node/internal/base/ring"
)

// departed reports whether a node is down after a clean stop. The caller holds s.mu.
func (s *Sightings) departed(id ring.NodeID, view *ring.View) bool {
	if info, known := view.Find(id); known {
		return !info.Alive && info.Left
	}
	return s.met[id].Left || s.o.Departed(id)
}

// superseded returns the members that stopped cleanly and whose replacement has arrived: a node that held nothing at
// some time since. Without such a node a stop may be a restart, and nothing should move for it.
func (s *Sightings) superseded(now time.Time, view *ring.View, members map[ring.NodeID]bool) map[ring.NodeID]bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	var newest time.Time
	empty := map[ring.NodeID]time.Time{}
	for _, info := range view.Nodes {
		at := s.empty[info.ID]
		if !members[info.ID] && accepts(info) {
			at = now
		}
		if empty[info.ID] = at; accepts(info) && at.After(newest) {
			newest = at
		}
	}
	s.empty = empty
	if newest.IsZero() {
		return nil
	}
	gone := map[ring.NodeID]bool{}
	for id := range members {
		// A replacement that starts while the member is still stopping receives its first partitions a little earlier.
		if newest.After(s.last[id].Add(-backSoon)) && s.departed(id, view) {
			gone[id] = true
		}
	}
	return gone
}

// accepts reports whether a partition can move to a node now.
func accepts(info ring.NodeInfo) bool {
	return info.Alive && info.Slot >= 0 && !info.Draining && !info.Full && !info.Hung
}

// substitute replaces, one for one, the members that lists keeps although they should hold nothing. A plan keeps them
// if too few nodes run for N replicas, but each node that can take a place still adds a replica or saves a quorum.
// Members that cannot vote are replaced first.
func substitute(lists [][]ring.NodeID, nodes []ring.Weighted, view *ring.View) {
	votes, takes := map[ring.NodeID]bool{}, map[ring.NodeID]bool{}
	for _, info := range view.Nodes {
		votes[info.ID], takes[info.ID] = info.Alive && !info.Hung, accepts(info)
	}
	zones, load := map[ring.NodeID]string{}, map[ring.NodeID]int{}
	var takers []ring.Weighted
	for _, node := range nodes {
		if zones[node.ID] = node.Zone; takes[node.ID] {
			takers = append(takers, node)
		}
	}
	for _, list := range lists {
		for _, id := range list {
			load[id]++
		}
	}
	// best prefers a zone that the other members leave free, and then the lowest load.
	best := func(list []ring.NodeID) (id ring.NodeID) {
		var bestRank [2]float64
		for _, node := range takers {
			rank := [2]float64{0, float64(load[node.ID]) / float64(node.Weight.Thousandths())}
			for _, member := range list {
				if zone, stays := zones[member]; stays && zone == node.Zone && zone != "" {
					rank[0]++
				}
			}
			if !slices.Contains(list, node.ID) && (id == "" || slices.Compare(rank[:], bestRank[:]) < 0) {
				id, bestRank = node.ID, rank
			}
		}
		return id
	}
	for p := range lists {
		for _, voting := range []bool{false, true} {
			for at, id := range lists[p] {
				if _, stays := zones[id]; stays || votes[id] != voting {
					continue
				}
				if taker := best(lists[p]); taker != "" {
					lists[p] = slices.Clone(lists[p]) // it may be the table's own slice
					lists[p][at] = taker
					load[taker]++
				}
			}
		}
	}
}

// Hung reports whether a node's disk was not responding at the last look.
func (s *Sightings) Hung(id ring.NodeID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.met[id].Hung
}
