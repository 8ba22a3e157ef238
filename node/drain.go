package node

import (
	"context"
	"time"

	"kai/node/internal/bucket/archive"
	"kai/node/internal/lifecycle/drain"
	"kai/node/store"
)

func (n *node) newDrainer() *drain.Drainer {
	cfg := n.cfg
	return drain.New(drain.Options{
		Self: n.id.Node, View: n.membership.View, SetDraining: n.setDraining, Notice: n.cloud.Notice,
		Timeout: cfg.DrainTimeout, ShutdownDelay: cfg.ShutdownDelay, RequestTimeout: cfg.RequestTimeout,
		Hibernate: cfg.Hibernate, ReplaceAfter: cfg.ReplaceAfter,
		Loading:  func() bool { _, founded := n.membership.Founded(); return founded },
		WasReady: func() bool { return n.admin.WasReady() }, Logger: n.log,
	})
}

// setDraining never withdraws the drain of a failed disk. A hang may end in a failure before the Drainer is attached.
func (n *node) setDraining(on bool) {
	if n.membership.SetDraining(on); !on && n.store.Failure() != nil {
		n.membership.SetDraining(true)
	}
}

func (n *node) attachDrain(d *dataPath) {
	f := d.founding
	drainable := drain.Cluster{
		Quorum: f.Quorum, Table: d.table, Peers: n.mesh.Peer, Voting: d.replica.Healthy, Topology: d.topology,
		Gate: n.seal,
	}
	if a := d.archiver; a != nil {
		drainable.Backup = &drain.Backup{Freeze: n.seal.Freeze, Final: a.Final, Leave: a.Leave, Newest: a.Newest}
		drainable.Backup.FinalIncrement, drainable.Backup.ReadBack = a.FinalIncrement, a.ReadBack
		drainable.Hibernations = archive.Hibernations{Bucket: n.bucket.Get, Founding: f, Room: n.room}
	}
	n.drain.Attach(drainable)
	d.tasks = append(d.tasks, n.drain.Run, n.watchDisk)
}

func (n *node) watchDisk(ctx context.Context) error {
	n.drain.WatchDisk(ctx, drain.Disk{
		Waiting: func() time.Duration { return n.store.Stats().Waiting },
		Limit:   store.DiskHangs, SetHung: n.membership.SetHung,
	})
	return nil
}

// watchDiskDuringLoad announces a disk that hangs before the data path opens, until stop is called.
func (n *node) watchDiskDuringLoad(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	group, _ := startAll(ctx, []task{n.watchDisk, func(ctx context.Context) error {
		drain.ProbeDisk(ctx, n.store)
		return nil
	}})
	return func() {
		cancel()
		_ = group.Wait() // neither task fails
	}
}
