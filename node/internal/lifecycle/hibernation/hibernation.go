// Package hibernation reads and writes the bucket's record of hibernations, which decides whether the old disks or
// empty nodes resume a cluster. See ../drain/DESIGN.md.
package hibernation

import (
	"context"
	"errors"
	"fmt"
	"math"

	"kai/backup"
	"kai/node/internal/bucket/source"
	"kai/node/ring"
)

// Record is the bucket's record of one generation's hibernations. It implements drain.Hibernations.
type Record struct {
	Bucket   func(context.Context) (*backup.Bucket, error)
	Founding ring.Founding
	// Room returns the free bytes of this node's disk. If it is set, TakeOver requires room for the whole snapshot.
	Room func() int64
	// Prepare, if not nil, stores what a resume needs besides the snapshot, before that is recorded.
	Prepare func(ctx context.Context, b *backup.Bucket, snapshot string) error
}

func (h Record) open(ctx context.Context) (*backup.Bucket, backup.Generation, error) {
	g := backup.Generation{Name: h.Founding.Name, Number: h.Founding.Generation, Cluster: h.Founding.ClusterID}
	b, err := h.Bucket(ctx)
	if err != nil {
		return nil, g, err
	}
	return b.Unlimited(), g, nil
}

// Current returns the undecided hibernation, and whether the generation is sealed.
func (h Record) Current(ctx context.Context) (current backup.Hibernation, sealed bool, err error) {
	b, g, err := h.open(ctx)
	if err != nil {
		return current, false, err
	}
	s, err := backup.SealOf(ctx, b, g.Name, g.Number) // first, because a takeover seals last
	if err != nil {
		return current, false, err
	}
	sealed = s != nil && s.Cluster == g.Cluster
	if current, err = g.Hibernation(ctx, b); sealed && s.Hibernated { // its hibernations may have been pruned
		return backup.Hibernation{Number: max(1, current.Number), Snapshot: s.Snapshot, TakenOver: true}, true, nil
	}
	if err == nil && !sealed && current.Number > 1 { // this lets suspended nodes resume
		err = g.CheckNotPruned(ctx, b)
	}
	return current, sealed, err
}

// SnapshotName returns the name of a hibernation's snapshot, given that of an ordinary final snapshot.
func (Record) SnapshotName(final string, number uint32, attempt int) string {
	return fmt.Sprintf("%s-h%d-%d", final, number, attempt)
}

// Complete verifies a snapshot and records it. The error is backup.ErrDamaged if another snapshot is needed.
//
// New packs were read back as they were uploaded. This checks the manifest, and that every pack is present and not
// marked as damaged. Reading older packs is left to the scrub, so that the work depends on recent changes only.
func (h Record) Complete(ctx context.Context, number uint32, snapshot string) error {
	b, g, err := h.open(ctx)
	if err != nil {
		return err
	}
	if err := backup.CheckResumable(ctx, b, snapshot); err != nil {
		return fmt.Errorf("cannot verify snapshot %s: %w", snapshot, err)
	}
	if h.Prepare != nil {
		if err := h.Prepare(ctx, b, snapshot); err != nil {
			return err
		}
	}
	return g.Hibernate(ctx, b, number, snapshot)
}

// CompleteWithTail records a tail, which its author has verified. A later Complete replaces it.
func (h Record) CompleteWithTail(ctx context.Context, number uint32, name string) error {
	b, g, err := h.open(ctx)
	if err != nil {
		return err
	}
	return g.Hibernate(ctx, b, number, name)
}

// Check returns nil if the bucket has all that a snapshot or tail needs, and backup.ErrDamaged if it does not.
func (h Record) Check(ctx context.Context, name string) error {
	b, _, err := h.open(ctx)
	if err != nil {
		return err
	}
	return backup.CheckResumable(ctx, b, name)
}

// Wake claims a hibernation for the generation's own nodes. Current tells whether they won.
func (h Record) Wake(ctx context.Context, number uint32) error {
	b, g, err := h.open(ctx)
	if err != nil {
		return err
	}
	if err := g.CheckNotPruned(ctx, b); err != nil {
		return err
	}
	return g.Wake(ctx, b, number)
}

// MarkLocked records that nodes with locked suspensions block every quorum. See backup.Generation.MarkLocked.
func (h Record) MarkLocked(ctx context.Context, number uint32) error {
	b, g, err := h.open(ctx)
	if err != nil {
		return err
	}
	return g.MarkLocked(ctx, b, number)
}

// TakeOver claims a complete hibernation for empty nodes, and seals the generation if they win. It finishes a takeover
// that another node began. It claims nothing unless this node could load the snapshot.
func (h Record) TakeOver(ctx context.Context) error {
	b, g, err := h.open(ctx)
	if err != nil {
		return err
	}
	before, err := g.Hibernation(ctx, b)
	if err != nil || before.Snapshot == "" {
		return err
	}
	if !before.TakenOver {
		if err := backup.CheckResumable(ctx, b, before.Snapshot); err != nil {
			return err
		}
		if MinNodes(ctx, b, before.Snapshot, h.Room, h.Founding.Quorum.N) > 1 {
			return errors.New("this node has no room to load the snapshot beside its old data: " +
				"start the other old nodes, or empty ones")
		}
	}
	return h.end(ctx, b, g, before)
}

// Succeed is TakeOver for a provisional cluster that has loaded snapshot. It claims no hibernation with another one.
func (h Record) Succeed(ctx context.Context, snapshot string) error {
	b, g, err := h.open(ctx)
	if err != nil {
		return err
	}
	current, err := g.Hibernation(ctx, b)
	if err != nil || current.Snapshot != snapshot {
		return err
	}
	return h.end(ctx, b, g, current)
}

// ReadAll reads all data of the current hibernation's snapshot. It skips the partitions that the snapshot records as
// unavailable, because the cluster does not serve those from its disks either.
func (h Record) ReadAll(ctx context.Context) error {
	b, g, err := h.open(ctx)
	if err != nil {
		return err
	}
	current, err := g.Hibernation(ctx, b)
	if err != nil || current.Snapshot == "" || current.TakenOver {
		return err
	}
	if err := backup.CheckResumable(ctx, b, current.Snapshot); err != nil {
		return err
	}
	if b, err = h.Bucket(ctx); err != nil { // with its rate limit
		return err
	}
	reader, m, err := source.Open(ctx, b, current.Snapshot)
	if err != nil {
		return err
	}
	ignore := func(context.Context, int, []backup.Item) error { return nil }
	_, err = reader.Read(ctx, func(p int) bool { return m.Entries[p].Unavailable == "" }, false, ignore)
	return err
}

// end claims a complete hibernation for empty nodes, and seals the generation if they have won.
func (h Record) end(ctx context.Context, b *backup.Bucket, g backup.Generation, before backup.Hibernation) error {
	if !before.TakenOver {
		if err := g.TakeOver(ctx, b, before.Number); err != nil {
			return err
		}
	}
	after, err := g.Hibernation(ctx, b)
	if err != nil || !after.TakenOver {
		return err
	}
	_, err = backup.Seal(ctx, b, g.Name, backup.Sealed{
		Generation: g.Number, Cluster: g.Cluster, Snapshot: after.Snapshot, At: b.Now(), Hibernated: true,
	})
	return err
}

// MinNodes returns how many nodes with this one's free space it takes to hold a snapshot. It returns 1 if that is
// unknown: taking over or loading an unreadable snapshot reports the reason.
func MinNodes(ctx context.Context, b *backup.Bucket, snapshot string, room func() int64, replicas int) int {
	if room == nil {
		return 1
	}
	m, err := backup.Open(ctx, b, backup.BaseOf(snapshot))
	if err != nil {
		return 1
	}
	var bytes int64
	for _, e := range m.Entries {
		bytes += e.Bytes
	}
	free := max(room(), 1)
	if bytes <= free {
		return 1
	}
	return int(min(int64(replicas)*bytes/free+1, math.MaxInt32)) // up to N nodes each hold everything
}
