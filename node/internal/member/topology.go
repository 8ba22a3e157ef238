package member

import (
	"context"
	"time"

	"kai/node/internal/bucket/load"
	"kai/node/internal/cluster"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/cluster/topology"
	"kai/node/internal/host/datadir"
)

func (m *Member) wireTopology(d *DataPath) {
	pacing := topology.Pacing(int64(m.cfg.TransferRate), m.cfg.LatencyBudget, d.Coordinator.GetP99())
	pacer := placement.NewPacer(tuned(m, pacing))
	o := topology.Options{
		Self: m.self, Founding: d.Founding, Table: d.Table, Replica: d.Replica, Coordinator: d.Coordinator,
		Store: m.store, Membership: m.membership, Peers: m.Mesh.Peer, Logger: m.log,
		Moves: m.cfg.Moves, ReplaceAfter: m.cfg.ReplaceAfter, Pacer: pacer, DataBytes: m.dataBytes,
		Leaves: m.Drain.Shrinks, Unthrottled: m.Drain.Unthrottled, HasDeadline: m.Drain.HasDeadline,
		Unavailable: d.Quarantine.Unavailable, JoinUnloaded: d.Quarantine.Join,
		Backlogged: m.store.Backlogged, BeforeRecovery: d.settleEra, Route: m.Mesh.Adopted,
		Connected:    func() bool { return m.Peers.Stats().Connections > 0 },
		ClockChecked: m.clocks.Checked,
		ViewChanged:  m.membership.Changed,
	}
	if d.snapshots != nil {
		o.Preload = load.NewPreloader(tuned(m, load.PreloadOptions{
			Snapshots: d.snapshots, MemoryBytes: m.background().Preload, SkipFor: 5 * time.Second, Logger: m.log,
		})).Preload
	}
	d.pacer = pacer
	d.Topology = topology.New(tuned(m, o))
	d.add("topology", d.Topology.Run)
	d.add("transfer pacer", pacer.Run)
	d.add("disk space", func(ctx context.Context) error {
		return datadir.WatchSpace(ctx, datadir.SpaceOptions{
			Usage: m.o.Usage, Stats: m.store.Stats,
			Moves: m.cfg.Moves, SetFull: m.membership.SetFull, Logger: m.log,
			Held: func() int { return cluster.Held(d.Table, m.self) },
		})
	})
}

// checkVote withdraws the vote of a replica whose disk has failed or may have lost acknowledged writes.
func (m *Member) checkVote(d *DataPath) error {
	if m.store.Amnesia() && topology.SoleReplica(cluster.Configurations(d.Table), m.self) {
		if err := m.store.Forgive(); err != nil { // no other replica could supply or contradict the lost writes
			return err
		}
		m.log.Warn("the machine stopped uncleanly with KAI_DURABILITY=interval; the last writes may be missing")
	}
	if m.store.Amnesia() {
		m.log.Error("this node does not vote: " + topology.DataLossHint)
		m.membership.SetDraining(true)
	}
	if m.store.Amnesia() || m.store.Failure() != nil {
		d.Replica.SetVoting(false)
	}
	return nil
}
