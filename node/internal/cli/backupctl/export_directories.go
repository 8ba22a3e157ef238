package backupctl

import (
	"context"
	"fmt"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/cli/offline"
	"kai/node/record"
)

// exportLogBytes bounds the logged records in memory, so that an export of directories fits the smallest node.
const exportLogBytes = 16 << 20

// ExportDirectories is offline.Export with a backup as a further copy: the named snapshot of the directories' cluster,
// by default the newest, and the log that follows it. It returns the snapshot's name.
func (c Controller) ExportDirectories(
	ctx context.Context, snapshot string, o offline.Options,
) (_ *offline.Report, name string, _ error) {
	unpin := func() {}
	defer func() { unpin() }()
	o.OpenBackup = func(ctx context.Context, cluster string) (*offline.Backup, error) {
		base, err := c.findBase(ctx, snapshot, cluster)
		if err != nil {
			return nil, err
		}
		release, err := c.pin(ctx, base, "export", false)
		if err != nil {
			return nil, err
		}
		name, unpin = base.Snapshot, release
		return c.openBackup(ctx, base, cluster)
	}
	report, err := offline.Export(ctx, o)
	return report, name, err
}

// findBase returns a snapshot that the cluster with that ID has taken, or has started from. The ballots of any other
// cannot be compared with the cluster's.
func (c Controller) findBase(ctx context.Context, snapshot, cluster string) (*backup.Manifest, error) {
	if snapshot == "" {
		s, err := c.latestSources(ctx, cluster)
		if err == nil && s.Base == nil {
			err = fmt.Errorf("the bucket has no complete snapshot of cluster %s, which the directories belong to; "+
				"check its URL, or export without --snapshot", cluster)
		}
		return s.Base, err
	}
	m, err := c.Find(ctx, snapshot)
	if err != nil {
		return nil, err
	}
	s, err := backup.LatestSources(ctx, c.Bucket, []backup.Summary{{Begin: m.Begin, Manifest: m}}, cluster)
	if err == nil && s.Base == nil {
		err = usagef("snapshot %s belongs to another cluster or generation than the directories; "+
			"use --snapshot latest", snapshot)
	}
	return s.Base, err
}

// openBackup tolerates damage to the log, which costs only states that the directories may have too. Damage to the
// snapshot is an error, because the keys that it lacks count as deleted.
func (c Controller) openBackup(ctx context.Context, base *backup.Manifest, cluster string) (*offline.Backup, error) {
	point, err := c.openPoint(ctx, base, cluster, time.Time{})
	if err != nil {
		return nil, err
	}
	if point.Gap != nil {
		c.Progress.Notef("warning: %v", point.Gap)
	}
	point.MemoryBytes = exportLogBytes
	b := &offline.Backup{Partitions: base.Partitions}
	if b.Flush, err = point.FlushRegister(ctx); err != nil {
		return nil, err
	}
	_, b.Records = point.Size()
	for _, e := range base.Entries {
		b.Records += e.Records
	}
	if base.Cluster == cluster { // a cluster purges nothing before its own first snapshot
		b.Complete = archive.CompleteBefore(base)
	}
	warned := map[string]bool{}
	b.Read = func(ctx context.Context, want func(int) bool, visit func(key, enc []byte) error) error {
		read, err := point.Read(ctx, want, true, func(_ context.Context, _ int, items []backup.Item) error {
			for _, it := range items {
				if err := record.Check(it.Key, it.Value); err != nil {
					return fmt.Errorf("key %q: %w", it.Key, err)
				}
				if err := visit(it.Key, it.Value); err != nil {
					return err
				}
			}
			return nil
		})
		for _, f := range read.Faults {
			if f.Partition >= 0 {
				return fmt.Errorf("cannot read snapshot %s: %v; name an older one from kai backup list, or export "+
					"without --snapshot", base.Snapshot, f)
			}
			if !warned[f.Object] {
				warned[f.Object] = true
				c.Progress.Notef("warning: a part of the log is left out: %v", f.Err)
			}
		}
		return err
	}
	return b, nil
}
