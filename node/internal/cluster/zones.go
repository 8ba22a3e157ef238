package cluster

import "kai/node/internal/base/ring"

// Remote reports for each node of v whether it is in another zone than the local node. Without a zone on either side,
// it is not.
func Remote(v *ring.View) map[ring.NodeID]bool {
	self, _ := v.Find(v.Self)
	remote := make(map[ring.NodeID]bool, len(v.Nodes))
	for _, n := range v.Nodes {
		remote[n.ID] = self.Zone != "" && n.Zone != "" && n.Zone != self.Zone
	}
	return remote
}

// Zones returns a hash of the zone of each node of v that has one. No hash is 0.
func Zones(v *ring.View) map[ring.NodeID]uint64 {
	zones := map[ring.NodeID]uint64{}
	for _, n := range v.Nodes {
		if n.Zone != "" {
			zones[n.ID] = ring.Hash([]byte(n.Zone)) | 1
		}
	}
	return zones
}
