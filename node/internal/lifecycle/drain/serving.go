package drain

import (
	"context"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/replication/replicas"
)

// PeersServe reports whether the cluster has kept running without this node, as in a rolling restart. Some peer must
// serve. In each partition of this node, the serving peers must also be a quorum, or be all of its other members.
//
// It may be called before Attach, and needs only the Quorum, the Table and the Peers of c. Peers whose data paths are
// not open do not count, so nodes that return together cannot vouch for each other.
func (d *Drainer) PeersServe(ctx context.Context, c *Cluster) bool {
	serving := replicas.Set{}
	for id, a := range d.survey(ctx, c, 0, 0) {
		if id != d.o.Self && a.stance.writable() && a.joined == 0 {
			serving[id] = true
		}
	}
	missing := func(id ring.NodeID) bool { return id != d.o.Self && !serving[id] }
	for _, conf := range cluster.Configurations(c.Table) {
		incomplete := conf.Has(d.o.Self) && slices.ContainsFunc(replicas.Nodes(conf), missing)
		if incomplete && !replicas.ReadWrite.MetJointly(c.Quorum, conf, serving.Has) {
			return false
		}
	}
	return len(serving) > 0
}
