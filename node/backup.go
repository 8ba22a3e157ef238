package node

import (
	"context"
	"fmt"

	"kai/backup"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/data/upgrade"
	"kai/node/internal/host/config"
	"kai/node/ring"
)

const (
	// BackupPatience is the time after which an incomplete snapshot expires. Snapshots and restores must take less.
	BackupPatience = archive.Patience
	// BackupLeaves is the number of leaves of a partition in a snapshot.
	BackupLeaves = archive.Leaves
)

// OpenBucket opens the bucket at url with c's key and rate limits. With create, a missing directory is created.
// The caller closes the bucket.
func OpenBucket(ctx context.Context, c Config, url string, create bool) (*backup.Bucket, error) {
	if err := config.CheckBucketURL(url); err != nil {
		return nil, fmt.Errorf("%s %w", config.MaskBucketURL(url), err)
	}
	c.BackupURL = url
	return archive.Open(ctx, bucketOptions(c), create)
}

func bucketOptions(c Config) archive.BucketOptions {
	return archive.BucketOptions{
		URL: c.BackupURL, Key: c.BackupKey.Bytes(), OtherKeys: c.BackupKey.Others(),
		UploadRate: int64(c.BackupUploadRate), DownloadRate: int64(c.BackupDownloadRate),
		AllowUnauthenticated: c.BackupAllowUnauthenticated, RequireSigned: c.BackupRequireSigned,
	}
}

func (n *node) wireArchiver(d *dataPath) {
	n.wireQuarantine(d)
	cfg, served := n.cfg, d.replica.Counters()
	pacer := archive.NewPacer(cfg.LatencyBudget, d.coordinator.Tail(), func() uint64 {
		return served.Reads.Load() + served.Prepares.Load() + served.Accepts.Load()
	})
	d.archiver = archive.New(archive.Options{
		Self: n.id.Node, Founding: d.founding, Configuration: d.table.Configuration, Logger: n.log,
		Bucket: n.bucket.Get, Reopen: n.bucket.Reopen, URL: cfg.PublicBackupURL(),
		Tag:      archive.Tag(bucketOptions(cfg)),
		Interval: cfg.BackupInterval, Keep: cfg.BackupKeep, ScrubPeriod: cfg.BackupScrubPeriod,
		Retention: backup.Retention{Hourly: cfg.BackupKeepHourly, Daily: cfg.BackupKeepDaily, Weekly: cfg.BackupKeepWeekly},
		Horizon:   d.horizon, Pacer: pacer, DataBytes: n.dataBytes,
		Quiet: n.seal.Closed, Ended: n.seal.Ended, End: n.seal.End, Upgraded: n.upgrade.Reached(upgrade.V2),
		Source: archive.Source{Replica: d.repairer, Quorum: d.founding.Quorum},
		Merger: func() archive.Merger { return d.repairer.Merger(d.founding.Quorum) },
		Eras:   n.keys, Quarantine: d.quarantine(),
		Members: func() []ring.NodeInfo { return n.membership.View().Nodes },
	})
	d.tasks = append(d.tasks, d.archiver.Run, pacer.Run)
}
