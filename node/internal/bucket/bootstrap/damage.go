package bootstrap

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/rebuild"
	"kai/node/internal/data/cluster"
)

// rebuilding is Snapshots whose Read rebuilds damaged partitions, and notes those that are lost instead of failing.
type rebuilding struct {
	Snapshots
	q    *Quarantine
	lost map[int]error // by partition of the snapshot
	// requests is the number of salvage requests that the last Read has seen, and took its duration.
	requests int
	took     time.Duration
}

// Read implements Snapshots.
func (s *rebuilding) Read(ctx context.Context, m *backup.Manifest, want func(int) bool, sink backup.Sink) error {
	b, err := s.q.o.Bucket(ctx)
	if err != nil {
		return err
	}
	// Partitions that are known to be damaged go straight to the rebuild, which reads their remains too.
	done, err := backup.Restore(ctx, b, m, func(p int) bool { return want(p) && s.lost[p] == nil }, true, sink)
	if err != nil {
		return err
	}
	o := rebuild.Options{Partitions: slices.DeleteFunc(slices.Sorted(maps.Keys(s.lost)), not(want))}
	for _, f := range done.Faults {
		o.Partitions = append(o.Partitions, f.Partition)
	}
	if len(o.Partitions) == 0 {
		return nil
	}
	for p, cause := range s.lost {
		done.Faults = append(done.Faults, backup.Fault{Partition: p, Err: cause})
	}
	if err := backup.NoteDamage(ctx, b, m, done.Faults); err != nil {
		s.q.o.Logger.Warn("cannot record the damage, so snapshots may reuse damaged packs until they are read back; "+
			"run kai backup verify --read-data", "snapshot", m.Snapshot, "error", err)
	}
	began := time.Now()
	if o.Accepted, s.requests, err = backup.SalvageRequests(ctx, b, m.Snapshot); err != nil {
		return err
	}
	result, err := rebuild.Read(ctx, b, m, o, sink)
	if s.took = time.Since(began); err != nil {
		return err
	}
	for _, p := range o.Partitions {
		delete(s.lost, p)
	}
	for _, f := range result.Lost {
		s.lost[f.Partition] = f.Err
	}
	if n := len(result.Rebuilt); n > 0 {
		s.q.o.Logger.Warn("damaged partitions of the snapshot were rebuilt exactly; check the bucket's storage and "+
			"lifecycle rules", "snapshot", m.Snapshot, "partitions", n, "first_partitions", first(result.Rebuilt))
	}
	if n := len(result.Salvaged); n > 0 {
		s.q.o.Logger.Warn("damaged partitions were loaded incompletely, as kai backup salvage has allowed",
			"snapshot", m.Snapshot, "partitions", n, "first_partitions", first(result.Salvaged))
	}
	return nil
}

func not(f func(int) bool) func(int) bool { return func(p int) bool { return !f(p) } }

// due reports whether another try at the lost partitions is worth its cost: tries take a twentieth of the time, unless
// an operator has asked for one.
func (s *rebuilding) due(ctx context.Context, last time.Time) bool {
	if time.Since(last) >= 20*s.took {
		return true
	}
	b, err := s.q.o.Bucket(ctx)
	if err != nil {
		return false
	}
	_, requests, _ := backup.SalvageRequests(ctx, b, s.q.o.Founding.Snapshot)
	return requests > s.requests
}

// lostPartitions returns this node's partitions that overlap lost ones of the snapshot, and one of the causes.
func (a *attempt) lostPartitions(m *backup.Manifest) (lost []int, cause error) {
	if a.damage == nil {
		return nil, nil
	}
	for _, source := range slices.Sorted(maps.Keys(a.damage.lost)) {
		from, end := overlap(source, m.Partitions, len(a.Initial))
		for p := from; p < end; p++ {
			if a.Initial[p].Has(a.Self) {
				lost, cause = append(lost, p), a.damage.lost[source]
			}
		}
	}
	return slices.Compact(lost), cause
}

// awaitRepair keeps trying the lost partitions while giving up on them would be premature. A resumed cluster that
// serves shuts out the old disks, so they get a moment to return. A cluster without any of its data is of no use.
func (a *attempt) awaitRepair(ctx context.Context, m *backup.Manifest, wanted []bool) error {
	began := time.Now()
	var logged time.Time
	for tried := began; ; {
		lost, cause := a.lostPartitions(m)
		retry := make([]bool, m.Partitions)
		useful := false
		for p, e := range m.Entries {
			retry[p] = wanted[p] && len(lost) > 0 && a.damage.lost[p] != nil
			useful = useful || wanted[p] && !retry[p] && e.Bytes > 0
		}
		if len(lost) == 0 || useful && (!a.resumed || time.Since(began) >= a.Quarantine.o.Grace) {
			return nil
		}
		fix := a.Quarantine.Fix()
		if a.resumed {
			fix = "Start the old nodes on their disks, if they still exist. Otherwise: " + fix
		}
		a.Progress(fmt.Sprintf("cannot load %d partitions of snapshot %s: %v. %s", len(lost), m.Snapshot, cause, fix))
		if time.Since(logged) >= reminderInterval {
			logged = time.Now()
			a.Logger.Error("cannot load or rebuild some partitions of the initial snapshot; retrying",
				"snapshot", m.Snapshot, "partitions", len(lost), "error", cause, "fix", fix)
		}
		if !cluster.Sleep(ctx, a.Quarantine.o.Poll) {
			return ctx.Err()
		}
		if a.damage.due(ctx, tried) {
			if err := a.learnAll(ctx, m, retry); err != nil {
				return err
			}
			tried = time.Now()
		}
	}
}

// reload tries again to load some of this node's partitions, and returns those that are still lost.
func (a *attempt) reload(ctx context.Context, partitions []int) (lost []int, cause, err error) {
	b, err := a.Quarantine.o.Bucket(ctx)
	if err != nil {
		return nil, nil, err
	}
	m, err := backup.Open(ctx, b, a.Founding.Snapshot) // a pin would stop purging, and a prune keeps it anyway
	if err == nil {
		err = a.prepare(ctx, m)
	}
	if err == nil {
		err = a.storeTail(ctx, func(p int) bool { return slices.Contains(partitions, p) }) // it may have joined later
	}
	if err != nil {
		return nil, nil, err
	}
	wanted := make([]bool, m.Partitions)
	for _, p := range partitions {
		from, end := overlap(p, len(a.Initial), m.Partitions)
		for source := from; source < end; source++ {
			wanted[source] = true
		}
	}
	err = a.learnAll(ctx, m, wanted)
	lost, cause = a.lostPartitions(m)
	return slices.DeleteFunc(lost, func(p int) bool { return !slices.Contains(partitions, p) }), cause, err
}

// first shortens a list of partitions for the log.
func first(partitions []int) []int { return partitions[:min(len(partitions), 64)] }
