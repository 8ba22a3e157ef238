package node

import (
	"context"
	"time"

	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/bootstrap"
	"kai/node/internal/data/cluster"
	"kai/node/internal/host/datadir"
	"kai/node/ring"
)

// snapshots is the bucket's snapshots, and what the cluster could not load from its initial one.
type snapshots struct {
	bootstrap.Snapshots
	quarantine *bootstrap.Quarantine
}

func (n *node) newSnapshots(f ring.Founding) bootstrap.Snapshots {
	return &snapshots{Snapshots: bootstrap.FromBucket(n.bucket.Get, n.bucket.Reopen, f.ClusterID)}
}

// wireQuarantine needs a bucket, and follows wireReplication.
func (n *node) wireQuarantine(d *dataPath) {
	q := bootstrap.NewQuarantine(bootstrap.QuarantineOptions{
		Self: n.id.Node, Founding: d.founding, Table: d.table, Replica: d.replica, Peers: n.mesh.Peer,
		Bucket: n.bucket.Get, Logger: n.log,
	})
	d.snapshots.(*snapshots).quarantine, d.tasks = q, append(d.tasks, q.Run, n.freeSetAside)
}

// quarantine returns nil, which withholds nothing, unless the cluster has started from a snapshot in the bucket.
func (d *dataPath) quarantine() *bootstrap.Quarantine {
	if s, ok := d.snapshots.(*snapshots); ok {
		return s.quarantine
	}
	return nil
}

// loadSnapshot seeds the replica from the snapshot that the cluster starts from, if there is one.
func (n *node) loadSnapshot(ctx context.Context, d *dataPath) error {
	f := d.founding
	return bootstrap.Load(ctx, bootstrap.Options{
		Self: n.id.Node, Founding: f, Table: d.table, Replica: d.replica, Meta: n.store, Snapshots: d.snapshots,
		Build: n.store.Build, Staged: n.fence.Staged, CacheBytes: int64(n.cfg.CacheBytes),
		Quarantine: d.quarantine(), Progress: n.admin.SetLoading, Logger: n.log,
		Resumed: func(ctx context.Context) (bool, error) { return archive.Resumed(ctx, n.bucket.Get, f) },
	})
}

// onReady runs once, when the node first becomes ready.
func (n *node) onReady() {
	if n.opts.Ready != nil {
		n.opts.Ready()
	}
}

// freeSetAside makes room for this node's partitions once it has a slot. It cannot wait until the node is ready, which
// may take those partitions. The data stays while the cluster may have partitions that it could not load.
func (n *node) freeSetAside(ctx context.Context) error {
	d, needed := n.data.Load(), true
	lacksPartitions := func() bool {
		_, err := d.quarantine().Refresh(ctx)
		needed = err != nil || d.quarantine().Problem() != ""
		return needed
	}
	for pause := 100 * time.Millisecond; needed && cluster.Sleep(ctx, pause); {
		if d.topology.HasSlot() {
			needed, pause = false, 30*time.Second
			datadir.FreeSetAside(n.cfg.DataDir, n.room(), lacksPartitions, n.log)
		}
	}
	return nil
}

func (n *node) room() int64 { return n.disk.Usage().Room }
