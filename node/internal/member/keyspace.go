package member

import (
	"context"

	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/catalog"
	"kai/node/internal/cluster"
	"kai/node/internal/frontend/keyspace"
	"kai/node/record"
)

// wireFlushSettlement makes every recovery settle the era first.
func (m *Member) wireFlushSettlement(d *DataPath) {
	backedUp := func(context.Context) (none record.Cutoff, err error) { return none, nil }
	if m.bucket != nil {
		finder := catalog.NewFlushFinder(m.bucket.Get, d.Founding.ClusterID, m.log)
		backedUp = finder.Latest
		d.add("flush finder", finder.Run)
	}
	d.settleEra = func(ctx context.Context) error {
		cutoff, err := backedUp(ctx)
		if err != nil {
			return err
		}
		return m.Keys.SettleEra(cutoff)
	}
}

func (m *Member) attachKeyspace(d *DataPath) {
	f := d.Founding
	m.Keys.Attach(tuned(m, keyspace.Cluster{
		Partitions: f.Partitions, Quorum: f.Quorum, Table: d.Table, Peers: m.Mesh.Peer,
		Open: d.Coordinator.Open, Forwarded: d.Coordinator.Forwarded,
		Eras: d.Coordinator, Meta: m.store, Heads: d.Replica.Heads, Held: d.Replica.Held, Horizon: m.Fence.Horizon,
		LimitEra: func(era uint32) { d.Replica.LimitEra(era); d.Coordinator.LimitEra(era) },
		Nodes:    func() []ring.NodeID { return cluster.LiveMembers(m.membership.View()) },
	}))
}
