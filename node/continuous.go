package node

import (
	"time"

	"kai/node/console"
	"kai/node/internal/bucket/continuous"
	"kai/node/internal/data/upgrade"
	"kai/node/internal/host/limits"
	"kai/node/replica"
	"kai/node/ring"
)

// background divides the memory for background work.
func (n *node) background() limits.BackgroundShares {
	return n.budget.DivideBackground(n.cfg.BackupContinuous != 0)
}

// newJournal returns nil without continuous backup.
func (n *node) newJournal(partitions int) *continuous.Journal {
	if n.cfg.BackupContinuous == 0 {
		return nil
	}
	return continuous.NewJournal(partitions, min(continuous.JournalBytes, n.background().Journal))
}

// wireContinuous follows wireArchiver.
func (n *node) wireContinuous(d *dataPath) {
	if d.journal == nil {
		return
	}
	f, objectBytes := d.founding, min(continuous.ObjectBytes, n.background().LogObject)
	upgraded := n.upgrade.Reached(upgrade.V2)
	d.continuous = continuous.New(continuous.Options{
		Self: n.id.Node, Cluster: f.ClusterID, Partitions: f.Partitions, Quorum: f.Quorum, Origin: f.Snapshot,
		Interval: n.cfg.BackupContinuous, Timeout: max(time.Second, n.cfg.RequestTimeout),
		Skew: replica.MaxLead, Margin: replica.MaxLead + 2*n.cfg.RequestTimeout,
		MaxValueBytes: int(n.cfg.MaxValueBytes), ObjectBytes: int(objectBytes),
		Journal: d.journal, Coordinator: d.coordinator, Configuration: d.table.Configuration,
		Voting: d.replica.Healthy, Peers: n.mesh.Peer, Bucket: d.archiver.Bucket, Newest: d.archiver.Newest,
		Logger:  n.log,
		Enabled: func() bool { return upgraded() && !n.seal.Ended() },
		Scan: func(p ring.Partition, after []byte, fn func(key, head []byte) error) error {
			return n.store.ScanHeads(p, after, func(key, head []byte, _ int) error { return fn(key, head) })
		},
		Nodes: func() (alive []ring.NodeID) {
			for _, info := range n.membership.View().Nodes {
				if info.Alive {
					alive = append(alive, info.ID)
				}
			}
			return alive
		},
	})
	d.tasks = append(d.tasks, d.continuous.Run)
}

// purgeAge is the purge age of a node with a bucket.
func (d *dataPath) purgeAge() time.Duration { return d.continuous.LimitPurge(d.horizon.PurgeAge()) }

func (d *dataPath) backupStatus() *console.Backup { return d.continuous.Describe(d.archiver.Status()) }

func (d *dataPath) measureBackup(emit func(name string, v uint64)) {
	d.archiver.Measure(emit)
	d.continuous.Measure(emit)
}
