package member

import (
	"kai/node/internal/ops/admin"
	"kai/node/internal/ops/api"
)

func (m *Member) newAdmin() *admin.Admin {
	cfg := m.cfg
	return admin.New(admin.Options{
		Self: m.self, Version: m.o.Version, PeerAddr: cfg.PeerAddr(), Started: m.started,
		Configured: api.Cluster{
			Name: cfg.Cluster, Quorum: cfg.Quorum.String(), Partitions: cfg.Partitions, VNodes: cfg.VNodes,
		},
		Expect: cfg.BootstrapExpect, Durability: cfg.Durability.String(), CacheBytes: int64(cfg.CacheBytes),
		Membership: m.membership, Store: m.store, DataBytes: m.dataBytes, Drain: m.Drain, SealState: m.Seal.State,
		Links: m.Mesh.Status, Refusals: m.Clients.Refusals, OnReady: m.o.Ready, Logger: m.log,
	})
}

func (m *Member) attachAdmin(d *DataPath) {
	m.Admin.Attach(admin.Cluster{
		Founding: d.Founding, Table: d.Table, Topology: d.Topology, Voting: d.Replica.Healthy,
		Unloaded:    d.Quarantine.Reason,
		Unreachable: d.Coordinator.Unreachable, Backup: d.BackupStatus, Version: m.versionStatus,
	})
	d.add("supply", m.Admin.AwaitReplicas)
	d.add("zones", m.Admin.WatchZones)
}
