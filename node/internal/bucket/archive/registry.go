package archive

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"kai/backup"
	"kai/node/internal/lifecycle/hibernation"
	"kai/node/membership"
	"kai/node/ring"
)

// Registry records in the bucket which cluster holds each generation of a name. It implements membership.Registry.
type Registry struct {
	Bucket Opener
	Name   string // KAI_CLUSTER
	Reopen func() // optional; called after the bucket has failed
	// Room returns the free bytes of this node's disk, and Replicas is N. Both are optional.
	Room     func() int64
	Replicas int
}

// Ground returns the newest generation of the name.
func (r Registry) Ground(ctx context.Context) (membership.Ground, error) {
	g, err := r.newest(ctx)
	if err != nil || !g.Hibernated && !g.TakenOver {
		return g, err
	}
	b, err := r.Bucket(ctx)
	if err != nil {
		return g, err
	}
	b = b.Unlimited()
	g.MinNodes = hibernation.MinNodes(ctx, b, g.Snapshot, r.Room, r.Replicas)
	// To name another snapshot, an operator needs a generation that is not sealed. So if the sealed one's snapshot is
	// damaged, the next generation is registered before its load.
	g.Provisional = g.Hibernated || !errors.Is(backup.CheckResumable(ctx, b, g.Snapshot), backup.ErrDamaged)
	return g, nil
}

// Outline is Ground for a caller that polls and will not load the snapshot.
func (r Registry) Outline(ctx context.Context) (membership.Ground, error) { return r.newest(ctx) }

// newest is Ground without the fields that describe the snapshot's contents.
func (r Registry) newest(ctx context.Context) (g membership.Ground, err error) {
	b, err := r.Bucket(ctx)
	if err != nil {
		return g, err
	}
	b = b.Unlimited() // a load may keep the rate limit minutes behind
	f, sealed, err := backup.Generations(ctx, b, r.Name)
	switch {
	case err != nil:
		return g, r.failed(err)
	case f == nil:
		return g, nil
	case sealed != nil:
		return membership.Ground{
			Generation: f.Generation, Ended: f.Cluster, Snapshot: sealed.Snapshot, TakenOver: sealed.Hibernated,
		}, nil
	}
	founding, err := decodeFounding(f)
	if err != nil {
		return g, err
	}
	h, err := backup.Generation{Name: r.Name, Number: f.Generation, Cluster: f.Cluster}.Hibernation(ctx, b)
	if err != nil {
		return g, r.failed(err)
	}
	return membership.Ground{
		Generation: f.Generation, Founded: &founding, Snapshot: h.Snapshot, Hibernated: h.Snapshot != "",
	}, nil
}

func (r Registry) hibernations(f ring.Founding) hibernation.Record {
	return hibernation.Record{Bucket: r.Bucket, Founding: f}
}

// TakeOver implements membership.Resumer.
func (r Registry) TakeOver(ctx context.Context) error {
	g, err := r.newest(ctx)
	if err != nil || !g.Hibernated {
		return err
	}
	return r.failed(r.hibernations(*g.Founded).TakeOver(ctx))
}

// Claim registers f unless its generation is taken, and returns the cluster that holds it.
func (r Registry) Claim(ctx context.Context, f ring.Founding) (chosen ring.Founding, err error) {
	b, err := r.Bucket(ctx)
	if err != nil {
		return chosen, err
	}
	holder, err := register(ctx, b.Unlimited(), f, b.Now())
	if err != nil {
		return chosen, r.failed(err)
	}
	// Prune removes the records of old generations, so a delayed claim can win one that has ended.
	var pruned errgroup.Group
	pruned.Go(func() error {
		return backup.Generation{Name: f.Name, Number: f.Generation}.CheckNotPruned(ctx, b.Unlimited())
	})
	s, err := backup.SealOf(ctx, b.Unlimited(), f.Name, f.Generation)
	if err = errors.Join(err, pruned.Wait()); err != nil {
		return chosen, r.failed(err)
	} else if s != nil && s.Cluster != holder.Cluster {
		return chosen, fmt.Errorf("generation %d of cluster %q has already ended: restart this node with an empty "+
			"data directory", f.Generation, f.Name)
	}
	return decodeFounding(holder)
}

// failed reopens the bucket if err is not nil, and returns err.
func (r Registry) failed(err error) error {
	if err != nil && r.Reopen != nil {
		r.Reopen()
	}
	return err
}

func register(ctx context.Context, b *backup.Bucket, f ring.Founding, now time.Time) (*backup.Founded, error) {
	document, err := json.Marshal(f)
	if err != nil {
		return nil, err
	}
	return backup.Found(ctx, b, backup.Founded{
		Name: f.Name, Generation: f.Generation, Cluster: f.ClusterID, At: now.UTC(), Founding: document,
	})
}

func decodeFounding(f *backup.Founded) (founding ring.Founding, err error) {
	err = json.Unmarshal(f.Founding, &founding)
	if err == nil && (founding.ClusterID != f.Cluster || founding.Generation != f.Generation) {
		err = fmt.Errorf("it names cluster %s but describes generation %d of cluster %s",
			f.Cluster, founding.Generation, founding.ClusterID)
	}
	if err != nil {
		err = fmt.Errorf("the bucket's registration of generation %d of cluster %q is invalid: %w; "+
			"restore its FOUNDED object, or use another prefix or KAI_CLUSTER", f.Generation, f.Name, err)
	}
	return founding, err
}

// Ended reports whether the bucket holds the seal of cluster f.
func Ended(ctx context.Context, bucket Opener, f ring.Founding) (bool, error) {
	b, err := bucket(ctx)
	if err != nil {
		return false, err
	}
	s, err := backup.SealOf(ctx, b.Unlimited(), f.Name, f.Generation)
	return s != nil && s.Cluster == f.ClusterID, err
}

// Resumed reports whether cluster f continues a hibernation, which it may not have taken over yet. A recovery does
// not count: it may have lost the cancellation of a delayed flush, and no old disk can bring its generation back.
func Resumed(ctx context.Context, bucket Opener, f ring.Founding) (bool, error) {
	b, err := bucket(ctx)
	if err != nil {
		return false, err
	}
	g, err := Registry{Bucket: bucket, Name: f.Name}.newest(ctx) // first, because a takeover seals last
	if err != nil || g.Hibernated && g.Snapshot == f.Snapshot {
		return err == nil, err
	}
	s, err := backup.SealOf(ctx, b.Unlimited(), f.Name, f.Generation-1)
	return s != nil && s.Hibernated && !s.Lost && s.Snapshot == f.Snapshot, err
}

// keepRegistered registers the cluster if the bucket is new or was emptied. Without the registration, nodes with
// empty disks would bootstrap an empty cluster instead of waiting for this one.
func (a *Archiver) keepRegistered(ctx context.Context, b *backup.Bucket) error {
	f := a.o.Founding
	holder, err := register(ctx, b, f, a.o.Wall())
	if err != nil {
		return err
	}
	before := a.registration
	a.registration = holder
	changed := before == nil || !before.At.Equal(holder.At)
	if holder.Cluster != f.ClusterID {
		const conflict = "the bucket belongs to another cluster of this name, so this one cannot be sealed: " +
			"give each cluster its own bucket, prefix or KAI_CLUSTER"
		a.setProblem(ownerProblem, conflict)
		if changed {
			a.o.Logger.Error(conflict, "cluster_id", f.ClusterID, "other_cluster_id", holder.Cluster)
		}
		return nil
	}
	a.setProblem(ownerProblem, "")
	if before != nil && changed {
		a.counters.failures.Add(1)
		a.o.Logger.Error("the cluster's registration was deleted from the bucket and has been written again; "+
			"check the bucket's lifecycle rules and who can delete from it", "bucket", a.o.URL)
	}
	return nil
}
