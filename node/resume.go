package node

import (
	"cmp"
	"context"
	"errors"

	"kai/node/internal/bucket/archive"
	"kai/node/internal/host/datadir"
	"kai/node/internal/lifecycle/resume"
	"kai/node/placement"
)

func (n *node) registry() archive.Registry {
	return archive.Registry{
		Bucket: n.bucket.Get, Name: n.cfg.Cluster, Reopen: n.bucket.Reopen, Room: n.room, Replicas: n.cfg.Quorum.N,
	}
}

// loadAndRegister loads the initial snapshot. It registers a provisional cluster afterwards.
func (n *node) loadAndRegister(ctx context.Context, d *dataPath) error {
	defer n.watchDiskDuringLoad(ctx)()
	if !n.membership.Provisional() {
		return n.loadSnapshot(ctx, d)
	}
	if n.bucket == nil {
		return errors.New("this node was resuming a hibernated cluster and cannot continue without its bucket; " +
			"set KAI_BACKUP_URL")
	}
	err := resume.Run(ctx, resume.Options{
		Self: n.id.Node, Founding: d.founding, Initial: placement.Configurations(d.founding),
		Registry: n.registry(), Membership: n.membership, Voting: d.replica.Healthy, Stopping: n.drain.Stopping,
		Load:     func(ctx context.Context) error { return n.loadSnapshot(ctx, d) },
		Progress: n.admin.SetLoading, Logger: n.log,
	})
	if errors.Is(err, resume.ErrStopped) {
		n.log.Info("stopping before the resumed cluster is registered; the hibernation needs no new snapshot")
		return context.Canceled // this ends the drain, and the node stops cleanly
	}
	return err
}

// discard empties the directory of a stopped node that has abandoned a resume, so that it can start again.
func (n *node) discard(cause error) error {
	n.log.Warn("starting again as an empty node; nothing is lost", "reason", cause)
	return cmp.Or(datadir.Discard(n.cfg.DataDir), ErrSuperseded)
}
