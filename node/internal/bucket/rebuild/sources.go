package rebuild

import (
	"context"
	"errors"
	"slices"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/bucket/source"
	"kai/node/record"
)

// logBytes bounds the logged records that one input holds at once.
const logBytes = 16 << 20

// catalog holds what one Read has listed.
type catalog struct {
	older  []backup.Listed // of the same cluster, oldest first
	listed bool
}

// ignoreUnusable hides the errors of an optional source that another try would not cure.
func ignoreUnusable(err error) error {
	if backup.IsDamage(err) || errors.Is(err, backup.ErrKey) || errors.Is(err, backup.ErrUnauthenticated) {
		return nil
	}
	return err
}

// open returns nil for a snapshot that cannot be used.
func (r *reader) open(ctx context.Context, name string) (*backup.Manifest, error) {
	m, err := backup.Open(ctx, r.bucket, name)
	return m, ignoreUnusable(err)
}

// snapshotInput reads one partition of another snapshot, and calls intact, if it is not nil, unless that is damaged.
func (r *reader) snapshotInput(m *backup.Manifest, p int, intact func()) input {
	return func(ctx context.Context, visit visitor) error {
		remains, err := backup.ReadRemains(ctx, r.bucket, m, p, func(it backup.Item, _ bool) error {
			return visit(it.Key, it.Value, ordinary)
		})
		if err == nil && remains.Err == nil && intact != nil {
			intact()
		}
		return ignoreUnusable(err)
	}
}

// addRepairs adds the snapshots with which hibernating nodes have replaced damaged packs.
func (r *reader) addRepairs(ctx context.Context, u *union) error {
	for attempt := 1; ; attempt++ {
		m, err := r.open(ctx, backup.RepairName(r.manifest.Snapshot, attempt))
		if m == nil || m.Cluster != r.manifest.Cluster || m.Partitions != r.manifest.Partitions {
			return err
		}
		var inputs []input
		for _, p := range u.wanted {
			inputs = append(inputs, r.snapshotInput(m, p, nil))
		}
		if err := u.add(ctx, inputs); err != nil {
			return err
		}
	}
}

// addHistory adds the cluster's older snapshots, back to one in which each partition is intact, and the log from then.
func (r *reader) addHistory(ctx context.Context, u *union) error {
	if c := &r.catalog; !c.listed {
		var all backup.Catalog
		if err := all.Refresh(ctx, r.bucket); err != nil {
			return err
		}
		c.listed, c.older = true, slices.DeleteFunc(all.Select(r.manifest.Cluster, backup.Complete),
			func(s backup.Listed) bool { return !s.Cut.Before(r.manifest.Cut) })
	}
	var since time.Time
	for _, s := range slices.Backward(r.catalog.older) {
		m, err := r.open(ctx, s.Snapshot)
		if err != nil {
			return err
		} else if m == nil || m.Partitions != r.manifest.Partitions {
			continue
		}
		var inputs []input
		for _, p := range u.withoutBase() {
			state := u.partitions[p]
			inputs = append(inputs, r.snapshotInput(m, p, func() { state.base = m }))
		}
		if err := u.add(ctx, inputs); err != nil {
			return err
		}
		if len(u.withoutBase()) == 0 {
			since = m.Cut.Add(-backup.LogOverlap)
			break
		}
	}
	return r.addLog(ctx, u, r.manifest.Cluster, since)
}

func (u *union) withoutBase() []int {
	return slices.DeleteFunc(slices.Clone(u.wanted), func(p int) bool { return u.partitions[p].base != nil })
}

// addDisks adds what an operator has uploaded from the cluster's data directories.
func (r *reader) addDisks(ctx context.Context, u *union) error {
	return r.addLog(ctx, u, backup.SalvageLog(r.manifest.Snapshot), time.Time{})
}

// addLog adds the logged states that the snapshot may hold. It ignores watermarks: the sums show whether a gap matters.
func (r *reader) addLog(ctx context.Context, u *union, cluster string, since time.Time) error {
	objects, err := backup.ListLog(ctx, r.bucket, cluster, since)
	if err != nil {
		return err
	}
	if cluster == r.manifest.Cluster {
		late := func(o backup.LogObject) bool { return o.Time.After(r.manifest.Completed.Add(backup.LogOverlap)) }
		objects = slices.DeleteFunc(objects, late)
	}
	log := &source.Log{}
	for _, o := range objects {
		log.Objects = append(log.Objects, source.Object{LogObject: o})
	}
	logged := source.Reader{Bucket: r.bucket, Partitions: r.manifest.Partitions, Log: log}
	return u.add(ctx, []input{merged(logged, u.wanted, ordinary)})
}

// merged reads some partitions of a snapshot or a log, as far as they are intact.
func merged(from source.Reader, partitions []int, r rank) input {
	from.MemoryBytes = logBytes
	want := func(p int) bool { return slices.Contains(partitions, p) }
	return func(ctx context.Context, visit visitor) error {
		_, err := from.Read(ctx, want, true, func(_ context.Context, _ int, items []backup.Item) error {
			for _, it := range items {
				if err := visit(it.Key, it.Value, r); err != nil {
					return err
				}
			}
			return nil
		})
		return ignoreUnusable(err)
	}
}

// addOrigin adds what the cluster started from, as the cluster loaded it, to partitions without a base.
func (r *reader) addOrigin(ctx context.Context, u *union) error {
	g, err := generation.RegistrationOf(ctx, r.bucket, r.manifest.Cluster)
	name, invalid := g.Origin()
	if invalid != nil || name == "" {
		return ignoreUnusable(err)
	}
	origin, m, err := source.Open(ctx, r.bucket, name)
	if err != nil {
		return ignoreUnusable(err)
	}
	var inputs []input
	// The load has dropped expired values of the snapshot, but kept the tail's tombstones, which may be older. The
	// proof cannot take that for a purge. Without a tail it can, which also fits early releases that dropped nothing.
	var expired uint32
	if origin.Tail != nil {
		expired = source.ExpiredAtLoad(m)
	}
	wanted := u.withoutBase()
	for _, p := range overlapping(wanted, r.manifest.Partitions, m.Partitions) {
		origin.Base = r.liveRemains(m, p, expired)
		read := merged(origin, []int{p}, foreign)
		inputs = append(inputs, func(ctx context.Context, visit visitor) error {
			return read(ctx, func(key, enc []byte, _ rank) error {
				own := partitionOf(key, r.manifest)
				if record.Internal(key) || !slices.Contains(wanted, own) {
					return nil
				}
				record.Carry(key, enc, r.manifest.Entries[own].Era)
				return visit(key, enc, foreign)
			})
		})
	}
	return u.add(ctx, inputs)
}

// liveRemains reads what is left of one partition of a snapshot. Like a load, it drops the tombstones, and the values
// that have expired by a time in Unix seconds.
func (r *reader) liveRemains(m *backup.Manifest, p int, expired uint32) source.ReadFunc {
	return func(ctx context.Context, _ func(int) bool, _ bool, sink backup.Sink) (none backup.Restored, _ error) {
		return none, r.snapshotInput(m, p, nil)(ctx, func(key, enc []byte, _ rank) error {
			if record.Check(key, enc) != nil || record.Holds(key, enc) == 0 {
				return nil
			}
			if dead, _ := record.Dead(enc, expired); dead {
				return nil
			}
			return sink(ctx, p, []backup.Item{{Key: key, Value: enc}})
		})
	}
}
