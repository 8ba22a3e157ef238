package node

import (
	"context"
	"errors"
	"time"

	"kai/node/internal/admin"
	"kai/node/internal/archive"
	"kai/node/internal/bootstrap"
	"kai/node/internal/cluster"
	"kai/node/internal/continuous"
	"kai/node/internal/datadir"
	"kai/node/internal/drain"
	"kai/node/internal/keyspace"
	"kai/node/internal/mesh"
	"kai/node/internal/observe"
	"kai/node/internal/seal"
	"kai/node/internal/topology"
	"kai/node/internal/upgrade"
	"kai/node/memcache"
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
		d.snapshots = bootstrap.FromBucket(n.bucket.Get, n.bucket.Reopen, f.ClusterID)
	}
	if err := n.wireReplication(d); err != nil {
		return err
	}
	watch, err := n.upgrade.Watch(upgrade.Options{
		Table: d.table, Membership: n.membership, Meta: n.store, Logger: n.log,
	})
	if err != nil {
		return err
	}
	d.tasks = append(d.tasks, watch)
	n.wireRepair(d)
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
	err = bootstrap.Load(ctx, bootstrap.Options{
		Self: n.id.Node, Founding: f, Table: d.table, Replica: d.replica, Meta: n.store, Snapshots: d.snapshots,
		Build: n.store.Build, Staged: n.fence.Staged, CacheBytes: int64(n.cfg.CacheBytes),
		Progress: n.admin.SetLoading, Logger: n.log,
		Resumed: func(ctx context.Context) (bool, error) { return archive.Resumed(ctx, n.bucket.Get, f) },
	})
	if err != nil || ctx.Err() != nil {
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

func (n *node) wireTopology(d *dataPath) {
	pacer := placement.NewPacer(placement.PacerOptions{
		Most: int64(n.cfg.TransferRate), Budget: n.cfg.LatencyBudget, Latency: d.coordinator.Tail(),
	})
	o := topology.Options{
		Self: n.id.Node, Founding: d.founding, Table: d.table, Replica: d.replica, Coordinator: d.coordinator,
		Store: n.store, Membership: n.membership, Peers: n.mesh.Peer, Logger: n.log,
		Moves: n.cfg.Moves, ReplaceAfter: n.cfg.ReplaceAfter, Pacer: pacer, DataBytes: n.dataBytes,
		Leaves: n.drain.Shrinks, Unthrottled: n.drain.Unthrottled, HasDeadline: n.drain.HasDeadline,
		Backlogged: n.store.Backlogged,
		Connected:  func() bool { return n.peers.Stats().Connections > 0 },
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

// openDataPath attaches d to the other components: routes before requests, and readiness last.
func (n *node) openDataPath(d *dataPath) {
	f := d.founding
	d.continuous.Begin(n.id.Boot == 1)
	n.mesh.Attach(mesh.Local{
		Self: n.id.Node, Quorum: f.Quorum, Table: d.table, Replica: d.replica, Router: d.coordinator,
	})
	drainable := drain.Cluster{
		Quorum: f.Quorum, Table: d.table, Peers: n.mesh.Peer, Voting: d.replica.Healthy, Topology: d.topology,
		Gate: n.seal,
	}
	if a := d.archiver; a != nil {
		drainable.Backup = &drain.Backup{Freeze: n.seal.Freeze, Final: a.Final, Leave: a.Leave, Newest: a.Newest}
		drainable.Backup.FinalIncrement = a.FinalIncrement
		drainable.Hibernations = archive.Hibernations{Bucket: n.bucket.Get, Founding: f, Room: n.room}
	}
	n.drain.Attach(drainable)
	d.tasks = append(d.tasks, n.drain.Run)
	n.keys.Attach(keyspace.Cluster{
		Partitions: f.Partitions, Quorum: f.Quorum, Table: d.table, Peers: n.mesh.Peer, Scan: n.store.Scan,
		Session: func() memcache.Session { return d.coordinator.Session() }, Forwarded: d.coordinator.Forwarded,
		Eras: d.coordinator, Meta: n.store, Heads: d.replica.Heads, Held: d.replica.Held,
	})
	n.data.Store(d)
	if n.store.Failure() != nil { // runStore may have missed d
		d.replica.SetVoting(false)
	}
	n.metrics.Attach(observe.Cluster{
		Coordinator: d.coordinator.Counters(), Replica: d.replica.Counters(), Repair: d.repairer.Counters(),
		Transfers: d.topology.Counters(), Hints: d.hints, Unreachable: d.coordinator.Unreachable,
		Held: d.replica.Held, Backup: d.measureBackup,
	})
	n.admin.Attach(admin.Cluster{
		Founding: f, Table: d.table, Topology: d.topology, Voting: d.replica.Healthy,
		Unreachable: d.coordinator.Unreachable, Backup: d.backupStatus,
	})
	n.attachMonitor(d)
	n.log.Info("data path open",
		"cluster_id", f.ClusterID, "quorum", f.Quorum.String(), "partitions", f.Partitions, "nodes", len(f.Nodes))
}
