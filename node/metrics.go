package node

import (
	"kai/node/internal/ops/observe"
	"kai/node/repair"
)

func (n *node) newMetrics() *observe.Metrics {
	cfg := n.cfg
	sources := observe.Options{
		Zone: cfg.Zone, Clients: n.clients, Store: n.store, Usage: n.disk.Usage, Membership: n.membership.Stats,
		Links: n.mesh.Links, Peers: n.peers.Stats, Status: n.admin.LocalStatus, Ready: n.admin.Ready,
		Budget: n.budget, Admission: n.admission.Stats, Buffers: n.clients.Buffers,
		Tracer: n.tracer, Spans: n.opts.Spans, Security: n.security, WrongTokens: n.wrongTokens.Load, Logger: n.log,
	}
	if n.bucket != nil {
		sources.BackupInterval = cfg.BackupInterval
	}
	return observe.NewMetrics(sources)
}

func (n *node) attachMetrics(d *dataPath) {
	n.metrics.Attach(observe.Cluster{
		Coordinator: d.coordinator.Counters(), Replica: d.replica.Counters(), Repair: d.repairer.Counters(),
		Transfers: d.topology.Counters(), Hints: d.hints, Unreachable: d.coordinator.Unreachable,
		Held: d.replica.Held, Backup: d.measureBackup,
		Purging: func() repair.Backlog { return n.purgeBacklog(d) },
	})
}
