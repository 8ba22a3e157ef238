package generation

import (
	"context"
	"fmt"

	"kai/backup"
	"kai/node/internal/bucket/source"
)

// This file has the steps of a hibernation, with which Own implements drain.Hibernations.

// Current is KeepRegistered for a node that may suspend or resume because of the result.
func (o Own) Current(ctx context.Context) (State, error) {
	s, err := o.KeepRegistered(ctx)
	if err == nil && s.Phase != Sealed && s.Hibernation > 1 { // this lets suspended nodes resume
		err = s.stored().CheckNotPruned(ctx, s.bucket)
	}
	return s, err
}

// openAt returns the state in which a node of the cluster has begun a hibernation.
func (o Own) openAt(ctx context.Context, hibernation uint32) (State, error) {
	b, err := o.Open(ctx)
	if err != nil {
		return State{}, err
	}
	s := Unregistered(b, o.Founding.Name, o.Founding.Generation)
	s.Phase, s.Cluster, s.Hibernation = Open, o.Founding.ClusterID, hibernation
	return s, nil
}

// SnapshotName returns the name of a hibernation's snapshot, given that of an ordinary final snapshot. Only nodes that
// have suspended the cluster for this hibernation use it.
func SnapshotName(final string, hibernation uint32, attempt int) string {
	return fmt.Sprintf("%s-h%d-%d", final, hibernation, attempt)
}

// Complete verifies a snapshot and records it. The error is backup.ErrDamaged if another snapshot is needed.
//
// New packs were read back as they were uploaded. This checks the manifest, and that every pack is present and not
// marked as damaged. Reading older packs is left to the scrub, so that the work depends on recent changes only.
func (o Own) Complete(ctx context.Context, hibernation uint32, snapshot string) error {
	s, err := o.openAt(ctx, hibernation)
	if err != nil {
		return err
	}
	if err := backup.CheckResumable(ctx, s.bucket, snapshot); err != nil {
		return fmt.Errorf("cannot verify snapshot %s: %w", snapshot, err)
	}
	if o.Prepare != nil {
		if err := o.Prepare(ctx, s.bucket, snapshot); err != nil {
			return err
		}
	}
	return s.Hibernate(ctx, snapshot)
}

// CompleteWithTail records a tail, which its author has verified. A later Complete replaces it.
func (o Own) CompleteWithTail(ctx context.Context, hibernation uint32, tail string) error {
	s, err := o.openAt(ctx, hibernation)
	if err != nil {
		return err
	}
	return s.Hibernate(ctx, tail)
}

// Check returns nil if the bucket has all that a snapshot or tail needs, and backup.ErrDamaged if it does not.
func (o Own) Check(ctx context.Context, name string) error {
	b, err := o.Open(ctx)
	if err != nil {
		return err
	}
	return backup.CheckResumable(ctx, b.Unlimited(), name)
}

// Wake claims a hibernation for the generation's own nodes. Current tells whether they have won.
func (o Own) Wake(ctx context.Context, hibernation uint32) error {
	s, err := o.openAt(ctx, hibernation)
	if err != nil {
		return err
	}
	return s.Wake(ctx)
}

// MarkLocked records that nodes with locked suspensions block every quorum. See backup.Generation.MarkLocked.
func (o Own) MarkLocked(ctx context.Context, hibernation uint32) error {
	s, err := o.openAt(ctx, hibernation)
	if err != nil {
		return err
	}
	return s.stored().MarkLocked(ctx, s.bucket, hibernation)
}

// TakeOver gives a complete hibernation up to empty nodes, if this node could load its snapshot.
func (o Own) TakeOver(ctx context.Context) error {
	s, err := o.Read(ctx)
	if err != nil {
		return err
	}
	if s.Phase == Hibernated {
		if err := backup.CheckResumable(ctx, s.bucket, s.Snapshot); err != nil {
			return err
		}
		if err := s.checkRoom(ctx, o.Room); err != nil {
			return err
		}
	}
	_, err = s.TakeOver(ctx)
	return err
}

// ReadAll reads all data of the current hibernation's snapshot. It skips the partitions that the snapshot records as
// unavailable, because the cluster does not serve those from its disks either.
func (o Own) ReadAll(ctx context.Context) error {
	s, err := o.Read(ctx)
	if err != nil || s.Phase != Hibernated {
		return err
	}
	if err := backup.CheckResumable(ctx, s.bucket, s.Snapshot); err != nil {
		return err
	}
	b, err := o.Open(ctx) // with its rate limit
	if err != nil {
		return err
	}
	reader, m, err := source.Open(ctx, b, s.Snapshot)
	if err != nil {
		return err
	}
	ignore := func(context.Context, int, []backup.Item) error { return nil }
	_, err = reader.Read(ctx, func(p int) bool { return m.Entries[p].Unavailable == "" }, false, ignore)
	return err
}
