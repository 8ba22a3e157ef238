package node

import (
	"context"
	"errors"
	"time"

	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/bootstrap"
	"kai/node/internal/bucket/continuous"
	"kai/node/internal/data/mesh"
	"kai/node/internal/data/topology"
	"kai/node/internal/lifecycle/seal"
	"kai/node/placement"
	"kai/node/quorum"
	"kai/node/repair"
	"kai/node/replica"
	"kai/node/ring"
	"kai/node/store"
)

// promiseSlots is the size of a partition's promise table: 16 KiB with its leaf sums, allocated on first use.
const promiseSlots = 1024

// dataPath holds the components that exist once the cluster is bootstrapped.
type dataPath struct {
	founding    ring.Founding
	table       *placement.Table
	replica     *replica.Replica
	coordinator *quorum.Coordinator
	hints       *repair.Hints
	repairer    *repair.Repairer
	topology    *topology.Topology
	settleEra   func(context.Context) error
	tasks       []task // background work, started when the data path opens

	// These are nil without a bucket.
	horizon   *archive.Horizon
	snapshots bootstrap.Snapshots
	archiver  *archive.Archiver

	// These are nil without continuous backup.
	journal    *continuous.Journal
	continuous *continuous.Log
}

// runDataPath waits for the cluster to be bootstrapped, then builds, opens and runs the data path.
func (n *node) runDataPath(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-n.membership.WhenFounded():
	}
	f, _ := n.membership.Founded()
	d := &dataPath{founding: f, tasks: []task{n.metrics.LogFailures, n.admin.WatchZones}}
	if n.bucket != nil {
		d.horizon = archive.NewHorizon(archive.HorizonOptions{PurgeAfter: n.cfg.PurgeAfter})
		d.snapshots = n.newSnapshots(f)
	}
	if err := n.wireReplication(d); err != nil {
		return err
	}
	if err := n.watchVersion(d); err != nil {
		return err
	}
	n.wireRepair(d)
	n.wireFlushSettlement(d)
	n.wireTopology(d)
	sealable := seal.Cluster{
		Founding: f, Replica: d.replica, Level: d.repairer.Level, Loading: func() bool { return n.data.Load() == nil },
	}
	if n.bucket != nil {
		n.wireArchiver(d)
		n.wireContinuous(d)
		sealable.Ended = func(ctx context.Context) (bool, error) { return archive.Ended(ctx, n.bucket.Get, f) }
	}
	if err := errors.Join(n.checkVote(d), n.seal.Attach(sealable)); err != nil {
		return err
	}
	if err := n.loadAndRegister(ctx, d); err != nil || ctx.Err() != nil {
		return err
	}
	n.openDataPath(d)
	group, _ := startAll(ctx, d.tasks)
	return group.Wait()
}

// wireReplication creates the table, the replica and the coordinator from what the disk holds.
func (n *node) wireReplication(d *dataPath) error {
	confs, err := topology.LoadConfigurations(n.store, placement.Configurations(d.founding))
	if err != nil {
		return err
	}
	slot, err := topology.StoredSlot(n.store, d.founding, n.id.Node)
	if err != nil {
		return err
	}
	d.table, err = placement.New(d.founding, confs, func(p ring.Partition, c ring.Configuration) {
		n.mesh.Adopted(p, c)
		d.topology.Wake(p)
	})
	if err != nil {
		return err
	}
	o := replica.Options{
		Self: n.id.Node, Storage: n.store, Journal: n.store, Fence: n.fence, Configurations: d.table,
		Partitions: d.founding.Partitions, PromiseSlots: promiseSlots, Wall: time.Now, Logger: n.log,
		Refused: notWritten, NoRoom: func(err error) bool { return errors.Is(err, store.ErrFull) },
		EncodeConfiguration: func(c ring.Configuration) []byte { return placement.AppendConfiguration(nil, c) },
		ChangeIndexBytes:    int(min(n.background().ChangeIndex, 128<<20)),
	}
	if d.horizon != nil {
		o.PurgeAge = d.purgeAge
	}
	if d.journal = n.newJournal(d.founding.Partitions); d.journal != nil {
		o.Stored = d.journal.Record
	}
	d.replica = replica.New(o)
	d.hints = repair.NewHints(repair.MaxHints, repair.MaxHintBytes)
	d.coordinator = quorum.New(quorum.Options{
		Slot: slot, Stamps: n.fence, Wall: time.Now, Timeout: n.cfg.RequestTimeout, MaxValue: int(n.cfg.MaxValueBytes),
		Seed: uint64(time.Now().UnixNano()), Hinter: d.hints, LocalEra: d.replica.Era, Flights: n.tracer.Recorder(),
		Backlogged: n.store.Backlogged,
		Adopt:      func(p ring.Partition, c ring.Configuration) { topology.Adopt(d.replica, p, c) },
	})
	return d.replica.LoadPulled(n.store.Meta)
}

// openDataPath attaches d to the other components: routes before requests, and readiness last.
func (n *node) openDataPath(d *dataPath) {
	f := d.founding
	d.continuous.Begin(n.id.Boot == 1)
	n.mesh.Attach(mesh.Local{
		Self: n.id.Node, Quorum: f.Quorum, Table: d.table, Replica: d.replica, Router: d.coordinator,
	})
	n.attachDrain(d)
	n.attachKeyspace(d)
	n.data.Store(d)
	if n.store.Failure() != nil { // runStore may have missed d
		d.replica.SetVoting(false)
	}
	n.attachMetrics(d)
	n.attachAdmin(d)
	n.attachMonitor(d)
	n.log.Info("data path open",
		"cluster_id", f.ClusterID, "quorum", f.Quorum.String(), "partitions", f.Partitions, "nodes", len(f.Nodes))
}
