package node

import (
	"kai/node/internal/member"
	"kai/node/internal/ops/observe"
	"kai/node/internal/replication/repair"
)

// newMetrics follows the creation of n.monitor.
func (n *node) newMetrics() *observe.Metrics {
	cfg := n.cfg
	sources := observe.Options{
		Zone: cfg.Zone, Clients: n.Clients, Store: n.store, Usage: n.disk.Usage, Membership: n.membership.Stats,
		Links: n.Mesh.Links, Peers: n.Peers.Stats, Status: n.Admin.LocalStatus, Ready: n.Admin.Ready,
		Budget: n.budget, Admission: n.Admission.Stats, Buffers: n.Clients.Buffers,
		Tracer: n.tracer, Security: n.security, WrongTokens: n.wrongTokens.Load, Logger: n.log,
		CrossZoneBytes: n.Mesh.CrossZoneBytes, Users: n.userUsage, Name: n.name, Health: n.monitor.Latest,
	}
	if n.bucket != nil {
		sources.BackupInterval = cfg.BackupInterval
	}
	return observe.NewMetrics(sources)
}

func (n *node) attachMetrics(d *member.DataPath) {
	n.metrics.Attach(observe.Cluster{
		Coordinator: d.Coordinator.Counters(), Replica: d.Replica.Counters(), Repair: d.Repairer.Counters(),
		Transfers: d.Topology.Counters(), Hints: d.Hints, Unreachable: d.Coordinator.Unreachable,
		Held: d.Replica.Held, Backup: d.MeasureBackup, Slow: d.Slow.Slow, Avoided: d.Slow.Avoided,
		Damaged: func() int { return len(d.Repairer.Damaged()) },
		Purging: func() repair.Backlog { return n.PurgeBacklog(d) },
	})
}
