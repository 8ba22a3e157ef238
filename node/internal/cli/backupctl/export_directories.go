package backupctl

import (
	"context"
	"fmt"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/continuous"
	"kai/node/internal/cli/offline"
	"kai/node/record"
)

// These bounds let an export of directories fit the smallest node.
const (
	// exportLogBytes bounds the logged records in memory.
	exportLogBytes = 16 << 20
	// aloneBytes is the size from which a partition is not read beside others, because it may have a huge value.
	aloneBytes = 4 << 20
)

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
				"check its URL, or %s", cluster, offline.WithoutBackup)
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
	b.Read = (&pointReader{Controller: c, point: point, era: b.Flush.Era, warned: map[string]bool{}}).read
	return b, nil
}

// pointReader implements offline.Backup.Read.
type pointReader struct {
	Controller
	point  *continuous.Point
	era    uint32
	warned map[string]bool // objects of the log
}

func (r *pointReader) read(ctx context.Context, want func(int) bool, visit func(key, enc []byte) error) error {
	r.point.ReadBase = func(
		ctx context.Context, want func(int) bool, _ bool, sink backup.Sink,
	) (none backup.Restored, _ error) {
		return none, r.readSnapshot(ctx, want, func(ctx context.Context, p int, items []backup.Item) error {
			// The point leaves out what a logged flush has removed, but a seal that names the snapshot keeps it.
			if err := visitValid(items, r.isFlushed, visit); err != nil {
				return err
			}
			return sink(ctx, p, items)
		})
	}
	read, err := r.point.Read(ctx, want, true, func(_ context.Context, _ int, items []backup.Item) error {
		return visitValid(items, func(backup.Item) bool { return true }, visit)
	})
	for _, f := range read.Faults {
		if !r.warned[f.Object] {
			r.warned[f.Object] = true
			r.Progress.Notef("warning: a part of the log is left out: %v", f.Err)
		}
	}
	return err
}

// isFlushed is false for the records of an earlier generation, whose eras and ballots are not the cluster's.
func (r *pointReader) isFlushed(it backup.Item) bool {
	return r.point.Base.Cluster == r.point.Cluster && record.TimedEra(r.era) && record.Flushed(it.Key, it.Value, r.era)
}

// readSnapshot reads the large partitions in turn, and the others together.
func (r *pointReader) readSnapshot(ctx context.Context, want func(int) bool, sink backup.Sink) error {
	m := r.point.Base
	isLarge := func(p int) bool { return m.Entries[p].Bytes >= aloneBytes }
	_, err := backup.Restore(ctx, r.Bucket, m, func(p int) bool { return want(p) && !isLarge(p) }, false, sink)
	for large := 0; large < len(m.Entries) && err == nil; large++ {
		if want(large) && isLarge(large) {
			_, err = backup.Restore(ctx, r.Bucket, m, func(p int) bool { return p == large }, false, sink)
		}
	}
	if backup.IsDamage(err) {
		return fmt.Errorf("cannot read snapshot %s: %w; name an older one from kai backup list, or %s",
			m.Snapshot, err, offline.WithoutBackup)
	}
	return err
}

// visitValid visits the items that match, and fails at an invalid one.
func visitValid(items []backup.Item, match func(backup.Item) bool, visit func(key, enc []byte) error) error {
	for _, it := range items {
		if err := record.Check(it.Key, it.Value); err != nil {
			return fmt.Errorf("key %q: %w", it.Key, err)
		}
		if !match(it) {
			continue
		}
		if err := visit(it.Key, it.Value); err != nil {
			return err
		}
	}
	return nil
}
