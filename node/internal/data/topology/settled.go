package topology

import (
	"cmp"
	"fmt"
	"slices"

	"kai/node/internal/contract/api"
	"kai/node/ring"
)

// Unsettled returns why the partitions cannot spare a node now, as in api.Settlement, or nothing if they can. unfit
// says why the replicas of a node do not count, as a phrase that follows its ID.
func (t *Topology) Unsettled(unfit func(ring.NodeID) string) (reason, message string) {
	f := t.forecast()
	if short, cause := shortOfReplicas(f.current, t.o.Founding.Quorum.N, t.o.Membership.View(), unfit); short > 0 {
		return api.UnsettledReplicas,
			fmt.Sprintf("%d of %d partitions lack a replica: %s; see kai doctor", short, len(f.current), cause)
	}
	switch {
	case f.moving+f.planned > 0:
		return api.UnsettledMoving, fmt.Sprintf("%d partitions are moving and %d wait to move; "+
			"kai ring --watch shows the progress", f.moving, f.planned)
	case !t.Informed():
		return api.UnsettledUninformed, reasonUninformed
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
