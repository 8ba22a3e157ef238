package generation

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"

	"kai/backup"
	"kai/node/internal/base/ring"
)

// Register gives the generation to cluster f unless it is taken, and returns the cluster that holds it. The previous
// generation, if there is one, must be sealed with f's snapshot.
func (s State) Register(ctx context.Context, f ring.Founding) (holder ring.Founding, err error) {
	if f.Name != s.Name || f.Generation != s.Number {
		return holder, fmt.Errorf("cluster %s is not generation %d of %q", f.ClusterID, s.Number, s.Name)
	}
	document, err := json.Marshal(f)
	if err != nil {
		return holder, err
	}
	first, err := backup.Found(ctx, s.bucket, backup.Founded{
		Name: f.Name, Generation: f.Generation, Cluster: f.ClusterID, At: s.bucket.Now().UTC(), Founding: document,
	})
	if err != nil {
		return holder, err
	}
	// Prune removes the records of old generations, so a delayed registration can win one that has ended.
	var pruned errgroup.Group
	pruned.Go(func() error { return s.stored().CheckNotPruned(ctx, s.bucket) })
	seal, err := backup.SealOf(ctx, s.bucket, s.Name, s.Number)
	if err = errors.Join(err, pruned.Wait()); err != nil {
		return holder, err
	} else if seal != nil && seal.Cluster != first.Cluster {
		return holder, fmt.Errorf("generation %d of cluster %q has already ended: restart this node with an empty "+
			"data directory, and keep the old one", s.Number, s.Name)
	}
	return AtRegistration(s.bucket, first).Founding()
}

// Hibernate records the snapshot or tail that completes the hibernation. Before that began, enough nodes to block every
// quorum must have been suspended for it. The first snapshot replaces a tail. The next Read tells whether it counts.
func (s State) Hibernate(ctx context.Context, snapshot string) error {
	if s.Phase != Open && s.Phase != Hibernated {
		return nil
	}
	return s.stored().Hibernate(ctx, s.bucket, s.Hibernation, snapshot)
}

// Wake claims the hibernation for the generation's own nodes. In Open, that voids a later Hibernate of the same number.
// The next Read tells whether they have won.
func (s State) Wake(ctx context.Context) error {
	if s.Phase != Open && s.Phase != Hibernated {
		return nil
	}
	if err := s.stored().CheckNotPruned(ctx, s.bucket); err != nil {
		return err
	}
	return s.stored().Wake(ctx, s.bucket, s.Hibernation)
}

// TakeOver claims a complete hibernation for empty nodes, and seals the generation if they win. It also finishes a
// takeover that another node began. It returns the state that results.
func (s State) TakeOver(ctx context.Context) (after State, err error) {
	if after = s; s.Phase == Hibernated {
		if err := s.stored().TakeOver(ctx, s.bucket, s.Hibernation); err != nil {
			return s, err
		}
		// The write alone proves nothing: Prune may have removed an earlier claim of the same number.
		if after, err = read(ctx, s.bucket, s.Name, s.Number, s.Hibernation); err != nil {
			return s, err
		}
	}
	if after.Phase != TakenOver {
		return after, nil
	}
	return after.End(ctx, backup.Sealed{Snapshot: after.Snapshot, At: s.bucket.Now(), Hibernated: true})
}

// End seals the generation, whatever its nodes do. The state that it returns has the seal that counts: this one, or an
// earlier one. End fills in the seal's generation and cluster.
func (s State) End(ctx context.Context, seal backup.Sealed) (State, error) {
	if s.Phase == Absent {
		return s, fmt.Errorf("generation %d of cluster %q is not registered in the bucket", s.Number, s.Name)
	}
	seal.Generation, seal.Cluster = s.Number, s.Cluster
	first, err := backup.Seal(ctx, s.bucket, s.Name, seal)
	if err != nil {
		return s, err
	}
	return s.sealedBy(first), nil
}
