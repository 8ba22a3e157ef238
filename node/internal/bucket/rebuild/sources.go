package rebuild

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/tail"
	"kai/node/record"
	"kai/node/ring"
)

// catalog holds what one Read has listed.
type catalog struct {
	older   []backup.Listed // of the same cluster, oldest first
	listed  bool
	headers sync.Map // *backup.LogHeader by name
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

// snapshotSource reads one partition of another snapshot, and calls intact, if it is not nil, unless that is damaged.
func (r *reader) snapshotSource(m *backup.Manifest, p int, intact func()) source {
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
		var sources []source
		for _, p := range u.wanted {
			sources = append(sources, r.snapshotSource(m, p, nil))
		}
		if err := u.add(ctx, sources); err != nil {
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
		var sources []source
		for _, p := range u.withoutBase() {
			state := u.partitions[p]
			sources = append(sources, r.snapshotSource(m, p, func() { state.base = m }))
		}
		if err := u.add(ctx, sources); err != nil {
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
	wanted := func(f backup.LogFrame) bool {
		return slices.ContainsFunc(u.wanted, func(p int) bool { return f.First <= p && p <= f.Last })
	}
	var sources []source
	for _, o := range objects {
		if cluster == r.manifest.Cluster && o.Time.After(r.manifest.Completed.Add(backup.LogOverlap)) {
			break
		}
		sources = append(sources, func(ctx context.Context, visit visitor) error {
			h, err := r.logHeader(ctx, o)
			if err == nil && h.Partitions == r.manifest.Partitions {
				_, err = backup.ReadLog(ctx, r.bucket, o, h, wanted, func(_ time.Time, key, enc []byte) error {
					return visit(key, enc, ordinary)
				})
			}
			return ignoreUnusable(err)
		})
	}
	return u.add(ctx, sources)
}

func (r *reader) logHeader(ctx context.Context, o backup.LogObject) (*backup.LogHeader, error) {
	if h, ok := r.catalog.headers.Load(o.Name); ok {
		return h.(*backup.LogHeader), nil
	}
	h, err := backup.ReadLogHeader(ctx, r.bucket, o)
	if err == nil {
		h.Watermarks, h.Parts = nil, nil // they are most of its size
		r.catalog.headers.Store(o.Name, h)
	}
	return h, err
}

// withTail applies a tail, which may be nil, to the source of partition p of its base. Like a load, it keeps the
// tail's tombstones and drops the base's.
func withTail(base source, t *tail.Tail, p, partitions int) source {
	read := func(ctx context.Context, _ func(int) bool, sink backup.Sink) error {
		return base(ctx, func(key, enc []byte, _ rank) error {
			if record.Check(key, enc) != nil || record.Holds(key, enc) == 0 {
				return nil
			}
			return sink(ctx, p, []backup.Item{{Key: key, Value: enc}})
		})
	}
	only := func(q int) bool { return q == p }
	return func(ctx context.Context, visit visitor) error {
		err := t.Over(ctx, read, partitions, only, func(_ context.Context, _ int, all []backup.Item) error {
			for _, it := range all {
				if err := visit(it.Key, it.Value, ordinary); err != nil {
					return err
				}
			}
			return nil
		})
		return ignoreUnusable(err)
	}
}

// addOrigin adds the snapshot that the cluster started from, as the cluster loaded it, to partitions without a base.
func (r *reader) addOrigin(ctx context.Context, u *union) error {
	registered, err := backup.Registrations(ctx, r.bucket)
	i := slices.IndexFunc(registered, func(f backup.Founded) bool { return f.Cluster == r.manifest.Cluster })
	var founding ring.Founding
	if i < 0 || json.Unmarshal(registered[i].Founding, &founding) != nil || founding.Snapshot == "" {
		return ignoreUnusable(err)
	}
	m, err := r.open(ctx, backup.BaseOf(founding.Snapshot))
	if m == nil {
		return err
	}
	logged, err := tail.Open(ctx, r.bucket, founding.Snapshot)
	if err != nil {
		return ignoreUnusable(err)
	}
	wanted := u.withoutBase()
	var sources []source
	for _, p := range overlapping(wanted, r.manifest.Partitions, m.Partitions) {
		read := withTail(r.snapshotSource(m, p, nil), logged, p, m.Partitions)
		sources = append(sources, func(ctx context.Context, visit visitor) error {
			return read(ctx, func(key, enc []byte, _ rank) error {
				if record.Internal(key) || !slices.Contains(wanted, partitionOf(key, r.manifest)) {
					return nil
				}
				record.ResetEra(key, enc)
				record.Reballot(key, enc, record.Ballot{Epoch: 1, Stamp: record.PeekBallot(enc).Stamp})
				return visit(key, enc, foreign)
			})
		})
	}
	return u.add(ctx, sources)
}
