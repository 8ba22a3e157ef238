package member

import (
	"context"
	"slices"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/repair"
)

const (
	repairInterval  = 30 * time.Second
	repairRestRatio = 9                // a pass works a tenth of the time
	repairTimeout   = 10 * time.Second // per message; answering one may take a partition scan
	beatInterval    = 500 * time.Millisecond
	pauseThreshold  = 2 * time.Second // a beat this late means that the process was paused
)

func (m *Member) wireRepair(d *DataPath) {
	o := repair.Options{
		Self: m.self, Partitions: d.Founding.Partitions, Configuration: d.Table.Configuration,
		Chosen: d.Coordinator.Chosen, Rewrite: d.Coordinator.Rewrite, Drop: d.Replica.Drop,
		Local: d.Replica,
		Hints: d.Hints, Timeout: repairTimeout, Pause: repairInterval, Rest: repairRestRatio, Logger: m.log,
		Hinted:   d.confirmed.Drop,
		Peer:     func(id ring.NodeID) repair.Replica { return m.Mesh.Peer(id) },
		PurgeAge: func() time.Duration { return m.cfg.PurgeAfter },
		Full: func() bool {
			isFull := func(i ring.NodeInfo) bool { return i.Alive && i.Full }
			return slices.ContainsFunc(m.membership.View().Nodes, isFull)
		},
	}
	if d.horizon != nil {
		o.PurgeAge = func() time.Duration {
			if m.Lifecycle.Closed() { // as it is until a resume; a pass begins when the age turns positive
				return -1
			}
			return d.purgeAge()
		}
	}
	o.Snapshot = d.snapshotKeys
	if err := d.Replica.ResumeArrivals(m.store.Runs()); err != nil {
		m.log.Warn("purging waits for the next snapshot; check the disk", "error", err)
	}
	d.Repairer = repair.New(tuned(m, o))
	d.add("repair", d.Repairer.Run)
	d.add("healing", func(ctx context.Context) error { return d.Repairer.Heal(ctx, d.Founding.Quorum) })
	d.add("handoff", d.Repairer.HandOff)
	d.add("pauses", d.watchPauses)
}

// watchPauses tells the coordinator that the process is running, and has the replica catch up after a pause. It uses
// the wall clock because the monotonic one stops while a machine is suspended.
func (d *DataPath) watchPauses(ctx context.Context) error {
	for {
		before := time.Now().Round(0)
		d.Coordinator.Beat()
		if !beat.Wait(ctx, beatInterval) {
			return nil
		}
		if time.Since(before) > beatInterval+pauseThreshold {
			d.confirmed.DropAll()
			d.Repairer.Wake()
		}
	}
}
