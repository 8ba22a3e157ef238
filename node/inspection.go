package node

import (
	"context"

	"kai/backup"
	"kai/node/internal/bucket/catalog"
	"kai/node/internal/ops/inspect"
)

func (n *node) newInspector() *inspect.Inspector {
	return inspect.New(inspect.Options{
		Self: n.id.Node, View: n.membership.View, Queries: n.Queries, Sampler: n.Sampler,
		Cluster: func() *inspect.Cluster {
			d := n.Data()
			if d == nil {
				return nil
			}
			return &inspect.Cluster{
				Partitions: d.Founding.Partitions, Configuration: d.Table.Configuration, Replica: d.Replica,
			}
		},
	})
}

func (n *node) newBackupView() *catalog.View {
	return catalog.NewView(catalog.ViewOptions{
		URL: n.cfg.BackupURL, Interval: n.cfg.BackupInterval, Status: n.Admin.LocalStatus,
		Bucket: func(ctx context.Context) (*backup.Bucket, error) { return n.Data().Archiver.Bucket(ctx) },
		Poll:   func() { n.Data().Archiver.PollSoon() },
	})
}
