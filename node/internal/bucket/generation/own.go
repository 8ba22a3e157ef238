package generation

import (
	"context"
	"errors"
	"fmt"

	"kai/backup"
	"kai/node/internal/base/ring"
)

var (
	// ErrWrongBucket means that the bucket lacks what the disk knows to be there. Such a bucket is unavailable.
	ErrWrongBucket = errors.New("the bucket lacks what this node's disk knows to be there")
	// ErrShared means that the generation of a cluster that has never been registered belongs to another cluster.
	ErrShared = errors.New("the bucket belongs to another cluster of this name, so this one cannot be sealed: " +
		"give each cluster its own bucket, prefix or KAI_CLUSTER")
)

// Own is the generation of a node's own cluster, which must not be provisional.
type Own struct {
	// Bucket is the bucket as configured, whatever it holds.
	Bucket   Opener
	Founding ring.Founding
	Memory   *Memory
	// Later hears of the later generations that the bucket shows. Only Confirm requires it.
	Later *Later

	// Room returns the free bytes of this node's disk. If it is set, TakeOver requires room for the whole snapshot.
	Room func() int64
	// Prepare, if not nil, stores what a resume needs besides the snapshot, before that is recorded.
	Prepare func(ctx context.Context, b *backup.Bucket, snapshot string) error
}

// known is the least progress that the right bucket can have.
func (o Own) known() progress {
	if o.Founding.Claimed {
		return max(o.Memory.known(), openBefore(1))
	}
	return o.Memory.known()
}

func (o Own) read(ctx context.Context) (State, error) {
	b, err := o.Bucket(ctx)
	if err != nil {
		return State{}, err
	}
	return Read(ctx, b, o.Founding.Name, o.Founding.Generation)
}

// Read returns the generation's state, which is Absent only for a cluster that has never had a bucket. The error is
// ErrWrongBucket or ErrShared if the bucket is not this cluster's.
func (o Own) Read(ctx context.Context) (State, error) {
	known := o.known() // first, because a concurrent Read may see a later state than this one
	s, err := o.read(ctx)
	foreign := s.Phase != Absent && s.Cluster != o.Founding.ClusterID
	switch {
	case foreign && known == 0:
		return s, ErrShared
	case !foreign && err != nil:
		return s, err
	case foreign || s.Phase != Sealed && s.progress() < known:
		o.Memory.Doubt()
		return s, o.explainMismatch(ctx, s)
	case o.Memory.owesClaim(s):
		if err := s.Wake(ctx); err != nil {
			return s, err
		}
		return o.Read(ctx)
	}
	if s.Phase != Sealed || s.Superseded() { // a stopping node may learn from the seal that its hibernation is complete
		o.Memory.remember(s.progress())
	}
	o.Memory.verified.Store(s.bucket.Bucket)
	return s, nil
}

func (o Own) explainMismatch(ctx context.Context, s State) error {
	const fix = "check KAI_BACKUP_URL and its mount; if the cluster is to use this bucket from now on, run " +
		"kai backup register"
	f := o.Founding
	later := o.checkNoLater(ctx, s)
	if s.Phase != Absent && s.Cluster != f.ClusterID {
		return fmt.Errorf("%w: generation %d of cluster %q is registered for cluster %s, not %s; "+
			"check KAI_BACKUP_URL, and give each cluster its own bucket, prefix or KAI_CLUSTER",
			ErrWrongBucket, s.Number, s.Name, s.Cluster, f.ClusterID)
	}
	if later != nil {
		return fmt.Errorf("%w: %w", ErrWrongBucket, later)
	}
	if s.Phase == Absent {
		return fmt.Errorf("%w: generation %d of cluster %q is not registered; %s",
			ErrWrongBucket, s.Number, s.Name, fix)
	}
	return fmt.Errorf("%w: the latest hibernation of cluster %q is missing; %s", ErrWrongBucket, s.Name, fix)
}

// Verify returns an error unless the bucket has what the disk knows to be there. A damaged record is there: it stops
// hibernations, but not the backups that an operator then needs.
func (o Own) Verify(ctx context.Context) error {
	if o.known() == 0 {
		return nil
	}
	_, err := o.Read(ctx)
	if backup.IsDamage(err) && !errors.Is(err, ErrWrongBucket) {
		return nil
	}
	return err
}

// Open is the Opener for all other users of a node's bucket. It verifies the handle unless the last Read has.
func (o Own) Open(ctx context.Context) (*backup.Bucket, error) {
	b, err := o.Bucket(ctx)
	if err != nil || o.Memory.verified.Load() == b.Bucket {
		return b, err
	}
	o.Bucket = func(context.Context) (*backup.Bucket, error) { return b, nil } // the node may get a new one meanwhile
	if err := o.Verify(ctx); err != nil {
		return nil, err
	}
	return b, nil
}

// Ended reports with one request whether the generation is sealed. It does not verify the bucket.
func (o Own) Ended(ctx context.Context) (bool, error) {
	b, err := o.Bucket(ctx)
	if err != nil {
		return false, err
	}
	seal, err := SealOf(ctx, b, o.Founding.Name, o.Founding.Generation)
	return seal != nil && seal.Cluster == o.Founding.ClusterID, err
}

// KeepRegistered is Read, but first registers a cluster that was bootstrapped without a bucket. Without the
// registration, nodes with empty disks would bootstrap an empty cluster instead of waiting for this one.
func (o Own) KeepRegistered(ctx context.Context) (State, error) {
	s, err := o.Read(ctx)
	if err != nil || s.Phase != Absent {
		return s, err
	}
	if _, err := s.Register(ctx, o.Founding); err != nil {
		return s, err
	}
	return o.Read(ctx)
}

// Adopt writes to the bucket what the disk knows, so that the cluster uses it from now on. The caller vouches that no
// node will use the previous bucket again. Every hibernation that the disk has seen goes to the old disks.
func (o Own) Adopt(ctx context.Context) error {
	for {
		known := o.known()
		s, err := o.read(ctx)
		switch {
		case err != nil:
		case s.Phase == Absent:
			err = o.registerIfVacant(ctx, s)
		case s.Cluster != o.Founding.ClusterID:
			err = ErrShared
		case s.Phase == Sealed || s.Phase == TakenOver:
			err = fmt.Errorf("generation %d of cluster %q has ended in this bucket: restart the node with an empty "+
				"data directory, and keep the old one", s.Number, s.Name)
		case s.progress() >= known:
			if _, err := o.Read(ctx); err != nil {
				return err
			}
			return o.checkNoLater(ctx, s)
		case s.Phase == Hibernated: // empty nodes must lose this claim before a later number hides it
			err = s.Wake(ctx)
		default:
			s.Hibernation = uint32((known - 1) / 2)
			err = s.Wake(ctx)
		}
		if err != nil {
			return err
		}
	}
}

// registerIfVacant does not take a name from an earlier generation that may still serve.
func (o Own) registerIfVacant(ctx context.Context, s State) error {
	last, err := backup.LastGeneration(ctx, s.bucket, s.Name)
	if err != nil {
		return err
	}
	if last > 0 && last < s.Number {
		if err := o.checkNoLater(ctx, s); err != nil {
			return err
		}
		if seal, err := SealOf(ctx, s.bucket, s.Name, last); err != nil {
			return err
		} else if seal == nil {
			return fmt.Errorf("generation %d of cluster %q has not ended in this bucket: use another prefix",
				last, s.Name)
		}
	}
	_, err = s.Register(ctx, o.Founding)
	return err
}
