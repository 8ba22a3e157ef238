package cluster

import "kai/node/internal/base/ring"

// LiveMembers returns the nodes that are alive and have a slot.
func LiveMembers(view *ring.View) (ids []ring.NodeID) {
	for _, n := range view.Nodes {
		if n.Alive && n.Slot >= 0 {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// FlushMeta names the stored copy of the flush register. Package keyspace maintains it, and the load of a hibernation's
// snapshot seeds it with the register's value.
const FlushMeta = "delayed flush"
