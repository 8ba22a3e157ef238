package member

import (
	"kai/node/console"
	"kai/node/internal/cluster/topology"
	"kai/node/internal/ops/admin"
)

func (m *Member) newAdmin() *admin.Admin {
	cfg := m.cfg
	return admin.New(admin.Options{
		Self: m.self, Version: m.o.Version, Started: m.started, Now: m.clocks.Now, ClusterTime: m.clocks.Cluster,
		Configured: console.Cluster{
			Name: cfg.Cluster, Quorum: cfg.Quorum.String(), Partitions: cfg.Partitions, VNodes: cfg.VNodes,
		},
		Durability: cfg.Durability.String(), CacheBytes: int64(cfg.CacheBytes),
		Lifecycle: m.Lifecycle, View: m.membership.View, StoreStats: m.store.Stats, DataBytes: m.dataBytes,
		Draining: m.Drain.Draining, Links: m.Mesh.Status, Refusals: m.Clients.Refusals, Logger: m.log,
		Vouch: m.vouch,
	})
}

func (m *Member) attachAdmin(d *DataPath) {
	operated := topology.Operated{
		Topology: d.Topology, Healer: d.Repairer, Queries: m.Queries, RestoreCommand: d.restoreCommand,
	}
	operated.AnswerQueries()
	m.Admin.Attach(admin.Cluster{
		Founding: d.Founding, Table: d.Table, Backup: d.BackupStatus, Version: m.versionStatus,
		Topology: operated, Loading: d.Background.Status,
	})
	d.add("zones", m.Admin.WatchZones)
}
