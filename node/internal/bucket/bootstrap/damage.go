package bootstrap

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/bucket/rebuild"
	"kai/node/ring"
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

// awaitRepair keeps trying the lost partitions while giving up on them would be premature. A resumed cluster that
// serves shuts out the old disks, so they get a moment to return. A cluster without any of its data is of no use.
func (l *loader) awaitRepair(ctx context.Context) (lost []int, cause, err error) {
	m, began := l.manifest, time.Now()
	var logged time.Time
	for {
		lost, cause = l.left()
		if len(lost) > 0 && cause == nil {
			return nil, nil, errInterrupted
		}
		useful := slices.ContainsFunc(l.founded(), func(p ring.Partition) bool {
			return !l.unloaded(p) && bytesOf(m, int(p), len(l.Initial)) > 0
		})
		if len(lost) == 0 || useful && (!l.resumed || time.Since(began) >= l.Quarantine.o.Grace) {
			return lost, cause, nil
		}
		fix := l.Quarantine.Fix()
		if l.resumed {
			fix = "Start the old nodes on their disks, if they still exist. Otherwise: " + fix
		}
		l.Progress(fmt.Sprintf("cannot load %d partitions of snapshot %s: %v. %s", len(lost), m.Snapshot, cause, fix))
		if time.Since(logged) >= reminderInterval {
			logged = time.Now()
			l.Logger.Error("cannot load or rebuild some partitions of the initial snapshot; retrying",
				"snapshot", m.Snapshot, "partitions", len(lost), "error", cause, "fix", fix)
		}
		if !beat.Sleep(ctx, l.Quarantine.o.Poll) {
			return nil, nil, ctx.Err()
		}
		if err := l.pass(ctx); err != nil {
			return nil, nil, err
		}
	}
}

// reload tries again to load withheld partitions, and returns those that are still lost. Such a partition may be
// scanned or moved at any time, so its records pass through the replica one by one.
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
	for _, p := range partitions {
		if fault := faultOf(m, p, len(a.Initial), a.damage.lost); fault != nil {
			lost, cause = append(lost, p), fault
		}
	}
	return lost, cause, err
}

// first shortens a list of partitions for the log.
func first(partitions []int) []int { return partitions[:min(len(partitions), 64)] }
