package node

import (
	"time"

	"kai/node/console"
	"kai/node/internal/ops/admin"
)

func (n *node) newAdmin(started time.Time) *admin.Admin {
	cfg := n.cfg
	return admin.New(admin.Options{
		Self: n.id.Node, Version: n.opts.Version, PeerAddr: cfg.PeerAddr(), Started: started,
		Configured: console.Cluster{
			Name: cfg.Cluster, Quorum: cfg.Quorum.String(), Partitions: cfg.Partitions, VNodes: cfg.VNodes,
		},
		Expect: cfg.BootstrapExpect, Durability: cfg.Durability.String(), CacheBytes: int64(cfg.CacheBytes),
		Membership: n.membership, Store: n.store, DataBytes: n.dataBytes, Drain: n.drain, SealState: n.seal.State,
		Links: n.mesh.Status, Refusals: n.clients.Refusals, OnReady: n.onReady, Logger: n.log,
	})
}

func (n *node) attachAdmin(d *dataPath) {
	n.admin.Attach(admin.Cluster{
		Founding: d.founding, Table: d.table, Topology: d.topology, Voting: d.replica.Healthy,
		Unloaded:    d.quarantine().Reason,
		Unreachable: d.coordinator.Unreachable, Backup: d.backupStatus, Version: n.versionStatus,
	})
	d.tasks = append(d.tasks, n.admin.AwaitReplicas)
}
