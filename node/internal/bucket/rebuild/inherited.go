package rebuild

import (
	"context"
	"fmt"
	"slices"

	"kai/backup"
	"kai/node/internal/bucket/source"
	"kai/node/record"
)

// readInherited reads partitions that the snapshot's cluster never served, from the snapshot that it started from.
func (r *reader) readInherited(ctx context.Context, name string, partitions []int) error {
	m := r.manifest
	logged, origin, err := source.Open(ctx, r.bucket, name)
	if slices.Contains(r.o.heirs, backup.BaseOf(name)) {
		err = fmt.Errorf("snapshot %s is %w: it refers to itself", name, backup.ErrDamaged)
	}
	if backup.IsDamage(err) {
		for _, p := range partitions {
			r.giveUp(p, err)
		}
		return nil
	} else if err != nil {
		return err
	}
	sources := func(partitions ...int) []int { return overlapping(partitions, m.Partitions, origin.Partitions) }
	o := Options{Partitions: sources(partitions...), heirs: append(r.o.heirs, m.Snapshot)}
	// A partition of the origin may feed several of these, and is salvaged only if all of them are accepted.
	refused := sources(slices.DeleteFunc(slices.Clone(partitions), r.accepted)...)
	o.Accepted = slices.DeleteFunc(slices.Clone(o.Partitions), func(q int) bool { return slices.Contains(refused, q) })
	var done Result
	logged.Base = func(ctx context.Context, want func(int) bool, _ bool, sink backup.Sink) (backup.Restored, error) {
		some := o
		some.Partitions = slices.DeleteFunc(slices.Clone(o.Partitions), func(q int) bool { return !want(q) })
		read, err := Read(ctx, r.bucket, origin, some, sink)
		done.Lost, done.Salvaged = append(done.Lost, read.Lost...), append(done.Salvaged, read.Salvaged...)
		return backup.Restored{}, err
	}
	want := func(q int) bool { return slices.Contains(o.Partitions, q) }
	_, err = logged.Read(ctx, want, false, func(ctx context.Context, _ int, items []backup.Item) error {
		for i, it := range items {
			p := partitionOf(it.Key, m)
			if record.Internal(it.Key) || !slices.Contains(partitions, p) { // the origin's registers are obsolete
				continue
			}
			if err := r.sink(ctx, p, items[i:i+1]); err != nil {
				return err
			}
		}
		return nil
	})
	if logged.Tail != nil && backup.IsDamage(err) {
		for _, p := range partitions {
			r.giveUp(p, err)
		}
		return nil
	}
	for _, p := range partitions {
		feeds := func(q int) bool { return slices.Contains(sources(p), q) }
		lost := slices.IndexFunc(done.Lost, func(f backup.Fault) bool { return feeds(f.Partition) })
		switch {
		case lost >= 0:
			r.result.Lost = append(r.result.Lost, backup.Fault{Partition: p, Err: done.Lost[lost].Err})
		case slices.ContainsFunc(done.Salvaged, feeds):
			r.result.Salvaged = append(r.result.Salvaged, p)
		default:
			r.result.Rebuilt = append(r.result.Rebuilt, p)
		}
	}
	return err
}

func (r *reader) accepted(p int) bool { return slices.Contains(r.o.Accepted, p) }

// giveUp reports a partition of which nothing is left.
func (r *reader) giveUp(p int, cause error) {
	if r.accepted(p) {
		r.result.Salvaged = append(r.result.Salvaged, p)
	} else {
		r.result.Lost = append(r.result.Lost, backup.Fault{Partition: p, Err: cause})
	}
}
