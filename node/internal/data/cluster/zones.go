package cluster

import "kai/node/ring"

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
