package backupctl

import (
	"context"
	"errors"
	"fmt"

	"kai/backup"
	"kai/node/internal/bucket/continuous"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/bucket/lost"
	"kai/node/internal/bucket/source"
)

// A hibernation that was cut short has a tail in place of its final snapshot. Commands that default to the newest
// snapshot read that tail and its base, and so find what the snapshot would have held.

// findState opens the named snapshot or tail, by default the newest. It fails if objects of the tail are missing. With
// a damagedTail, it still returns the snapshot.
func (c Controller) findState(ctx context.Context, name string) (contents, error) {
	if backup.IsTail(name) {
		return c.openWithBase(ctx, name)
	}
	m, err := c.Find(ctx, name)
	if err != nil || name != "" {
		return contents{Manifest: m}, err
	}
	if name, err = c.tailAfter(ctx, m.Cluster); name != "" {
		return c.openWithBase(ctx, name)
	} else if err == nil {
		return contents{Manifest: m}, nil
	}
	err = fmt.Errorf("cannot tell whether a hibernation follows snapshot %s: %w; name that snapshot to read it alone",
		m.Snapshot, err)
	if backup.IsDamage(err) {
		return contents{Manifest: m}, damagedTail{err}
	}
	return contents{}, err
}

// tailAfter returns the tail that is newer than the snapshots of a cluster, or "". A bucket without tails needs none of
// the records of generations, so it does not matter whether they can be read.
func (c Controller) tailAfter(ctx context.Context, cluster string) (string, error) {
	name, err := c.newestState(ctx, cluster)
	if err != nil {
		if found, listErr := backup.HasTail(ctx, c.Bucket); found || listErr != nil {
			return "", err
		}
	}
	if err != nil || !backup.IsTail(name) {
		return "", nil
	}
	return name, nil
}

// newestState returns the snapshot or tail with which the last generation of a cluster's name has ended or, if the
// cluster is an earlier one, has begun. It returns "" if there is none.
func (c Controller) newestState(ctx context.Context, cluster string) (string, error) {
	last, err := generation.NewestOf(ctx, c.Bucket, cluster)
	if err != nil || last.Snapshot != "" || last.Registration == nil || last.Cluster == cluster {
		return last.Snapshot, err
	}
	return last.Registration.Origin()
}

func (c Controller) openWithBase(ctx context.Context, name string) (contents, error) {
	base, err := lost.Open(ctx, c.Bucket, backup.BaseOf(name))
	if err != nil {
		return contents{}, err
	}
	t, err := c.openTail(ctx, name)
	if err != nil && !backup.IsDamage(err) {
		return contents{}, err
	}
	return contents{Manifest: base, tail: t}, err
}

func (c Controller) openTail(ctx context.Context, name string) (*source.Tail, error) {
	t, err := source.OpenTail(ctx, c.Bucket, name)
	if err == nil {
		err = t.CheckPresent(ctx, c.Bucket)
	}
	if err != nil {
		return nil, tailError(backup.BaseOf(name), err)
	}
	return t, nil
}

// damagedTail is an error that already names its remedies.
type damagedTail struct{ error }

func (e damagedTail) Unwrap() error { return e.error }

func tailError(base string, err error) error {
	if !backup.IsDamage(err) {
		return err
	}
	return damagedTail{fmt.Errorf("cannot read the changes up to the last hibernation or recovery: %w; restore the "+
		"object from the bucket's old versions, name snapshot %s to go without those changes, or recover what is left "+
		"with kai backup restore --time latest --partial or kai backup seal --lost --partial", err, base)}
}

// checkTail fails if the latest point of a cluster's log lacks a part of a hibernation. The log alone does not show
// that its last objects are missing. With partial, that is a warning. The tail's base is not checked, because the point
// has its own. The result is the hibernation's tail, or nil.
func (c Controller) checkTail(ctx context.Context, cluster string, partial bool) (t *source.Tail, err error) {
	name, err := c.tailAfter(ctx, cluster)
	if err != nil {
		err = fmt.Errorf("cannot tell whether the cluster has hibernated: %w", err)
	} else if name != "" {
		t, err = c.openTail(ctx, name)
	}
	if partial && backup.IsDamage(err) {
		c.Progress.Notef("warning: %v", err)
		return nil, nil
	}
	return t, err
}

// extendToTail is checkTail for a point at the end of its log. It adds a delayed flush_all that has run, which the log
// shows only if a write has followed.
func (c Controller) extendToTail(ctx context.Context, p *continuous.Point, partial bool) error {
	t, err := c.checkTail(ctx, p.Base.Cluster, partial)
	if p.Time.IsZero() || p.Gap == nil { // a time within a gap may precede the flush
		p.EnterEra(t.Era(p.Cluster))
	}
	return err
}

// NoteTail tells the user if the newest snapshot is not the newest backup. It is for commands that describe
// snapshots, and ignores errors.
func (c Controller) NoteTail(ctx context.Context) {
	m, err := c.Find(ctx, "")
	if err != nil {
		return
	}
	if name, _ := c.tailAfter(ctx, m.Cluster); name != "" {
		c.Progress.Notef("the newest backup is %s: that snapshot and the log up to a hibernation or a recovery; "+
			"restore, export, verify and drill use it by default", name)
	}
}

// readContents is backup.Restore for a snapshot and what follows it.
func (c Controller) readContents(
	ctx context.Context, m contents, want func(int) bool, partial bool, sink backup.Sink,
) (done backup.Restored, err error) {
	if m.point != nil {
		return m.point.Read(ctx, want, partial, sink)
	}
	base := source.Snapshot(c.Bucket, m.Manifest)
	r := source.Reader{Bucket: c.Bucket, Partitions: m.Partitions, Base: base, Tail: m.tail}
	done, err = r.Read(ctx, want, partial, sink)
	if errors.As(err, new(*source.DamagedTail)) {
		err = tailError(m.Snapshot, err)
	}
	return done, err
}

// verifyTail reads every record of a tail.
func (c Controller) verifyTail(ctx context.Context, m contents) error {
	ignore := func(context.Context, int, []backup.Item) error { return nil }
	return tailError(m.Snapshot, m.tail.Read(ctx, m.Partitions, allPartitions, ignore))
}

// describeLog returns nil for a snapshot alone.
func (m contents) describeLog() *PointInfo {
	if m.tail == nil {
		return describePoint(m.point)
	}
	info := &PointInfo{Complete: m.tail.Cut}
	info.Objects, info.Records = m.tail.Size()
	return info
}
