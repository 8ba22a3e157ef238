package node

import (
	"context"
	"slices"
	"time"

	"kai/node/internal/data/cluster"
	"kai/node/repair"
	"kai/node/ring"
)

const (
	repairInterval  = 30 * time.Second
	repairRestRatio = 9                // a pass works a tenth of the time
	repairTimeout   = 10 * time.Second // per message; answering one may take a partition scan
	beatInterval    = 500 * time.Millisecond
	pauseThreshold  = 2 * time.Second // a beat this late means that the process was paused
)

func (n *node) wireRepair(d *dataPath) {
	o := repair.Options{
		Self: n.id.Node, Partitions: d.founding.Partitions, Configuration: d.table.Configuration,
		Chosen: d.coordinator.Chosen, Rewrite: d.coordinator.Rewrite, Local: d.replica, Drop: d.replica.Drop,
		Hints: d.hints, Timeout: repairTimeout, Pause: repairInterval, Rest: repairRestRatio, Logger: n.log,
		Peer:     func(id ring.NodeID) repair.Replica { return n.mesh.Peer(id) },
		PurgeAge: func() time.Duration { return n.cfg.PurgeAfter },
		Full: func() bool {
			isFull := func(i ring.NodeInfo) bool { return i.Alive && i.Full }
			return slices.ContainsFunc(n.membership.View().Nodes, isFull)
		},
	}
	if d.horizon != nil {
		o.PurgeAge = func() time.Duration {
			if n.seal.Closed() { // as it is until a resume; a pass begins when the age turns positive
				return -1
			}
			return d.purgeAge()
		}
	}
	if err := d.replica.ResumeArrivals(n.store.Runs()); err != nil {
		n.log.Warn("purging waits for the next snapshot; check the disk", "error", err)
	}
	d.repairer = repair.New(o)
	d.tasks = append(d.tasks, d.repairer.Run, d.repairer.HandOff, d.watchPauses)
}

// watchPauses tells the coordinator that the process is running, and starts a repair pass after a pause. It uses the
// wall clock because the monotonic one stops while a machine is suspended.
func (d *dataPath) watchPauses(ctx context.Context) error {
	for {
		before := time.Now().Round(0)
		d.coordinator.Beat()
		if !cluster.Sleep(ctx, beatInterval) {
			return nil
		}
		if time.Since(before) > beatInterval+pauseThreshold {
			d.repairer.Wake()
		}
	}
}
