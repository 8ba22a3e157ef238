package node

import (
	"context"

	"kai/backup"
	"kai/node/internal/bucket/backupview"
	"kai/node/internal/ops/inspect"
)

func (n *node) newInspector() *inspect.Inspector {
	return inspect.New(inspect.Options{
		Self: n.id.Node, View: n.membership.View, Queries: n.queries, Peers: n.mesh.Peer, Sampler: n.sampler,
		Cluster: func() *inspect.Cluster {
			d := n.data.Load()
			if d == nil {
				return nil
			}
			return &inspect.Cluster{
				Partitions: d.founding.Partitions, Configuration: d.table.Configuration, Replica: d.replica,
			}
		},
	})
}

func (n *node) newBackupView() *backupview.View {
	return backupview.New(backupview.Options{
		URL: n.cfg.BackupURL, Interval: n.cfg.BackupInterval, Status: n.admin.LocalStatus,
		Bucket: func(ctx context.Context) (*backup.Bucket, error) { return n.data.Load().archiver.Bucket(ctx) },
		Poll:   func() { n.data.Load().archiver.PollSoon() },
	})
}
