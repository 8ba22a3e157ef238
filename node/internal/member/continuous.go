package member

import (
	"context"
	"time"

	"kai/node/console"
	"kai/node/internal/base/limits"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/continuous"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/lifecycle/drain"
	"kai/node/internal/replication/replica"
)

// background divides the memory for background work.
func (m *Member) background() limits.BackgroundShares {
	return m.o.Budget.DivideBackground(m.cfg.BackupContinuous != 0)
}

// newJournal returns nil without continuous backup.
func (m *Member) newJournal(partitions int) *continuous.Journal {
	if m.cfg.BackupContinuous == 0 {
		return nil
	}
	return continuous.NewJournal(partitions, min(continuous.JournalBytes, m.background().Journal))
}

// wireContinuous follows wireArchiver.
func (m *Member) wireContinuous(d *DataPath) (err error) {
	if d.journal == nil {
		return nil
	}
	if d.newestCut, err = loadNewestCut(m.store); err != nil {
		return err
	}
	f, objectBytes := d.Founding, min(continuous.ObjectBytes, m.background().LogObject)
	pacer := continuous.NewPacer(m.cfg.LatencyBudget, d.Coordinator.GetP99())
	giveWay := func(ctx context.Context, bytes int) {
		if d.Archiver.Yields() {
			pacer.Spend(ctx, bytes)
		}
	}
	d.Continuous = continuous.New(tuned(m, continuous.Options{
		Self: m.self, Cluster: f.ClusterID, Partitions: f.Partitions, Quorum: f.Quorum, Origin: f.Snapshot,
		Interval: m.cfg.BackupContinuous, Timeout: max(time.Second, m.cfg.RequestTimeout),
		Skew: replica.MaxLead, Margin: replica.MaxLead + 2*m.cfg.RequestTimeout,
		MaxValueBytes: int(m.cfg.MaxValueBytes), ObjectBytes: int(objectBytes),
		Journal: d.journal, Coordinator: d.Coordinator, Configuration: d.Table.Configuration,
		Voting: d.Replica.Healthy, Peers: m.Mesh.Peer, Bucket: m.logBucket(d), Newest: d.Archiver.Newest,
		Logger: m.log, Wall: m.clocks.Cluster, Clock: m.clocks.Now,
		URL: m.cfg.PublicBackupURL(), RequireSnapshot: d.Archiver.RequireSnapshot, RememberedCut: d.newestCut.cut,
		FlushDue: m.Keys.FlushDue, GiveWay: giveWay,
		Enabled: func() bool { return !m.Seal.Ended() },
		Get: func(dst []byte, p ring.Partition, hash uint64, key []byte) ([]byte, bool, error) {
			if err := d.refuseLost(p); err != nil {
				return dst, false, err
			}
			return m.store.Get(dst, p, hash, key)
		},
		Scan: func(p ring.Partition, after []byte, fn func(key, head []byte) error) error {
			if err := d.refuseLost(p); err != nil {
				return err
			}
			return m.store.ScanHeads(p, after, func(key, head []byte, _ int) error { return fn(key, head) })
		},
		Nodes: func() (alive []ring.NodeID) {
			for _, info := range m.membership.View().Nodes {
				if info.Alive {
					alive = append(alive, info.ID)
				}
			}
			return alive
		},
	}))
	d.add("continuous backup", d.Continuous.Run)
	d.add("catch-up pacer", pacer.Run)
	return nil
}

// closeLog implements drain.Log.Tail.
func (m *Member) closeLog(
	ctx context.Context, d *DataPath, h generation.Own, t drain.Tail,
) (base string, err error) {
	loading := false
	for p := range ring.Partition(d.Founding.Partitions) {
		loading = loading || d.Replica.Unloaded(p)
	}
	return d.Continuous.Close(ctx, continuous.Closing{
		Number: t.Number, Suspended: t.Suspended, Own: t.Own, StepIn: t.StepIn, Base: d.Archiver.NewestName(),
		Loading: loading,
		Era: func(p ring.Partition) (uint32, error) {
			err := m.Keys.LearnEra(p)
			return m.Keys.Era(), err
		},
		Record: func(ctx context.Context, name string) error { return h.CompleteWithTail(ctx, t.Number, name) },
	})
}

// purgeAge is the purge age of a node with a bucket.
func (d *DataPath) purgeAge() time.Duration {
	age := d.Continuous.LimitPurge(d.horizon.PurgeAge())
	if age > 0 && d.newestCut != nil {
		d.newestCut.remember(d.Archiver.Newest())
	}
	return age
}

// BackupStatus returns nil without a bucket.
func (d *DataPath) BackupStatus() *console.Backup {
	status := d.Continuous.Describe(d.Archiver.Status())
	if status != nil {
		status.PossibleLoss = d.recoverer.Unacknowledged()
	}
	return status
}

// MeasureBackup emits the statistics of snapshots and of continuous backup.
func (d *DataPath) MeasureBackup(emit func(name string, v uint64)) {
	d.Archiver.Measure(emit)
	d.Continuous.Measure(emit)
	d.recoverer.Measure(emit)
}
