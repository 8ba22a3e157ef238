package node

import (
	"context"

	"kai/node/internal/cli/backupctl"
	"kai/node/internal/data/cluster"
	"kai/node/internal/data/keyspace"
	"kai/node/memcache"
	"kai/node/record"
	"kai/node/ring"
)

// wireFlushSettlement makes every recovery settle the era first.
func (n *node) wireFlushSettlement(d *dataPath) {
	backedUp := func(context.Context) (none record.Cutoff, err error) { return none, nil }
	if n.bucket != nil {
		finder := backupctl.NewFlushFinder(n.bucket.Get, d.founding.ClusterID, n.log)
		backedUp, d.tasks = finder.Latest, append(d.tasks, finder.Run)
	}
	d.settleEra = func(ctx context.Context) error {
		cutoff, err := backedUp(ctx)
		if err != nil {
			return err
		}
		return n.keys.SettleEra(cutoff)
	}
}

func (n *node) attachKeyspace(d *dataPath) {
	f := d.founding
	n.keys.Attach(keyspace.Cluster{
		Partitions: f.Partitions, Quorum: f.Quorum, Table: d.table, Peers: n.mesh.Peer, Scan: n.store.Scan,
		Session: func() memcache.Session { return d.coordinator.Session() }, Forwarded: d.coordinator.Forwarded,
		Eras: d.coordinator, Meta: n.store, Heads: d.replica.Heads, Held: d.replica.Held, Horizon: n.fence.Horizon,
		LimitEra: func(era uint32) { d.replica.LimitEra(era); d.coordinator.LimitEra(era) },
		Nodes:    func() []ring.NodeID { return cluster.LiveMembers(n.membership.View()) },
	})
}
