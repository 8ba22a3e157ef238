package node

import (
	"context"
	"time"

	"kai/node/internal/bucket/bootstrap"
	"kai/node/internal/data/cluster"
	"kai/node/internal/data/topology"
	"kai/node/internal/host/datadir"
	"kai/node/placement"
	"kai/node/ring"
)

func (n *node) wireTopology(d *dataPath) {
	pacer := placement.NewPacer(placement.PacerOptions{
		Most: int64(n.cfg.TransferRate), Budget: n.cfg.LatencyBudget, Latency: d.coordinator.Tail(),
	})
	o := topology.Options{
		Self: n.id.Node, Founding: d.founding, Table: d.table, Replica: d.replica, Coordinator: d.coordinator,
		Store: n.store, Membership: n.membership, Peers: n.mesh.Peer, Logger: n.log,
		Moves: n.cfg.Moves, ReplaceAfter: n.cfg.ReplaceAfter, Pacer: pacer, DataBytes: n.dataBytes,
		Leaves: n.drain.Shrinks, Unthrottled: n.drain.Unthrottled, HasDeadline: n.drain.HasDeadline,
		Unavailable: func(p ring.Partition) bool { return d.quarantine().Unavailable(p) },
		JoinUnloaded: func(ctx context.Context, p ring.Partition, c ring.Configuration) (bool, error) {
			return d.quarantine().Join(ctx, p, c)
		},
		Backlogged: n.store.Backlogged, BeforeRecovery: d.settleEra, Route: n.mesh.Adopted,
		Connected: func() bool { return n.peers.Stats().Connections > 0 },
	}
	if d.snapshots != nil {
		o.Preload = bootstrap.NewPreloader(bootstrap.PreloadOptions{
			Snapshots: d.snapshots, MemoryBytes: n.background().Preload, SkipFor: 5 * time.Second, Logger: n.log,
		}).Preload
	}
	d.topology = topology.New(o)
	d.tasks = append(d.tasks, d.topology.Run, pacer.Run, func(ctx context.Context) error {
		return n.disk.WatchSpace(ctx, datadir.SpaceOptions{
			Moves: n.cfg.Moves, SetFull: n.membership.SetFull, Logger: n.log,
			Held: func() int { return cluster.Held(d.table, n.id.Node) },
		})
	})
}

// checkVote withdraws the vote of a replica whose disk has failed or may have lost acknowledged writes.
func (n *node) checkVote(d *dataPath) error {
	if n.store.Amnesia() && topology.SoleReplica(cluster.Configurations(d.table), n.id.Node) {
		if err := n.store.Forgive(); err != nil { // no other replica could supply or contradict the lost writes
			return err
		}
		n.log.Warn("the machine stopped uncleanly with KAI_DURABILITY=interval; the last writes may be missing")
	}
	if n.store.Amnesia() {
		n.log.Error("this node does not vote: " + topology.DataLossHint)
		n.membership.SetDraining(true)
	}
	if n.store.Amnesia() || n.store.Failure() != nil {
		d.replica.SetVoting(false)
	}
	return nil
}
