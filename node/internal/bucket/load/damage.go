package load

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/rebuild"
)

// This file lets a load continue when some partitions of its snapshot are damaged. Such a partition is rebuilt from
// older snapshots and the log. If that fails it is lost: the Quarantine withholds it from clients, and tries again
// until the bucket is repaired or an operator accepts the loss with kai backup salvage.

// repairingReader wraps Snapshots. Its Read does not fail on damage, but rebuilds what it can and records the rest.
type repairingReader struct {
	Snapshots
	quarantine *Quarantine
	lost       map[int]error // why each partition of the snapshot could not be rebuilt

	// These describe the last rebuild: the salvage requests that existed then, and its duration.
	salvageRequests int
	rebuildTook     time.Duration
}

// Read implements Snapshots.
func (s *repairingReader) Read(ctx context.Context, m *backup.Manifest, want func(int) bool, sink backup.Sink) error {
	b, err := s.quarantine.o.Bucket(ctx)
	if err != nil {
		return err
	}
	// Partitions that are known to be damaged go straight to the rebuild, which reads their intact frames too.
	done, err := backup.Restore(ctx, b, m, func(p int) bool { return want(p) && s.lost[p] == nil }, true, sink)
	if err != nil {
		return err
	}
	damaged := slices.DeleteFunc(slices.Sorted(maps.Keys(s.lost)), func(p int) bool { return !want(p) })
	for _, f := range done.Faults {
		damaged = append(damaged, f.Partition)
	}
	if len(damaged) == 0 {
		return nil
	}
	for p, cause := range s.lost {
		done.Faults = append(done.Faults, backup.Fault{Partition: p, Err: cause})
	}
	if err := backup.NoteDamage(ctx, b, m, done.Faults); err != nil {
		s.quarantine.o.Logger.Warn("cannot record the damage, so snapshots may reuse damaged packs until they are "+
			"read back; run kai backup verify --read-data", "snapshot", m.Snapshot, "error", err)
	}
	return s.rebuild(ctx, b, m, damaged, sink)
}

// rebuild passes the records of damaged partitions to sink, and leaves in s.lost those that it cannot rebuild.
func (s *repairingReader) rebuild(
	ctx context.Context, b *backup.Bucket, m *backup.Manifest, damaged []int, sink backup.Sink,
) (err error) {
	began, o := time.Now(), rebuild.Options{Partitions: damaged}
	if o.Accepted, s.salvageRequests, err = backup.SalvageRequests(ctx, b, m.Snapshot); err != nil {
		return err
	}
	result, err := rebuild.Read(ctx, b, m, o, sink)
	if s.rebuildTook = time.Since(began); err != nil {
		return err
	}
	for _, p := range damaged {
		delete(s.lost, p)
	}
	for _, f := range result.Lost {
		s.lost[f.Partition] = f.Err
	}
	log := s.quarantine.o.Logger
	if n := len(result.Rebuilt); n > 0 {
		log.Warn("damaged partitions of the snapshot were rebuilt exactly; check the bucket's storage and "+
			"lifecycle rules", "snapshot", m.Snapshot, "partitions", n, "first_partitions", firstForLog(result.Rebuilt))
	}
	if n := len(result.Salvaged); n > 0 {
		log.Warn("damaged partitions were loaded incompletely, as kai backup salvage has allowed",
			"snapshot", m.Snapshot, "partitions", n, "first_partitions", firstForLog(result.Salvaged))
	}
	return nil
}

// retryIsDue reports whether the lost partitions should be rebuilt again, after a try that ended at last. A rebuild
// reads much of the bucket, so tries may take only a twentieth of the time. A new salvage request starts one at once.
func (s *repairingReader) retryIsDue(ctx context.Context, last time.Time) bool {
	if time.Since(last) >= 20*s.rebuildTook {
		return true
	}
	b, err := s.quarantine.o.Bucket(ctx)
	if err != nil {
		return false
	}
	_, requests, _ := backup.SalvageRequests(ctx, b, s.quarantine.o.Founding.Snapshot)
	return requests > s.salvageRequests
}

// awaitRepair follows a pass over the snapshot. It returns the partitions without which the node starts, and the cause
// of their loss. It delays that start, and repeats the pass, in two cases:
//
//   - No partition with data has been loaded, so serving would be of no use.
//   - The cluster resumes from a hibernation, and the grace period has not passed. Once it serves, its old disks are
//     rejected, and they may hold the only intact copy.
func (l *loader) awaitRepair(ctx context.Context) (lost []int, cause, err error) {
	m, began := l.manifest, time.Now()
	var logged time.Time
	for {
		lost, cause = l.left()
		if len(lost) > 0 && cause == nil { // they are unloaded, but not because of damage
			return nil, nil, errInterrupted
		}
		hasData := slices.ContainsFunc(l.founded(), func(p ring.Partition) bool {
			return !l.unloaded(p) && bytesOf(m, int(p), len(l.Initial)) > 0
		})
		if len(lost) == 0 || hasData && (!l.resumed || time.Since(began) >= l.Quarantine.o.Grace) {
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

// loadWithheld tries again to load partitions while the node serves, and returns those that are still lost. Such a
// partition may be scanned or moved at any time, so its records pass through the replica one by one.
func (a *attempt) loadWithheld(ctx context.Context, partitions []int) (lost []int, cause, err error) {
	b, err := a.Quarantine.o.Bucket(ctx)
	if err != nil {
		return nil, nil, err
	}
	// The snapshot is not pinned, because a pin stops the purging of tombstones. A prune keeps it anyway.
	m, err := backup.Open(ctx, b, a.Founding.Snapshot)
	if err == nil {
		err = a.prepare(ctx, m)
	}
	if err == nil {
		// This node lacks the log's tail of a partition if it has joined since the initial load.
		err = a.storeTail(ctx, func(p int) bool { return slices.Contains(partitions, p) })
	}
	if err != nil {
		return nil, nil, err
	}
	// The snapshot may have another number of partitions than the cluster.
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

// firstForLog shortens a list of partitions for the log.
func firstForLog(partitions []int) []int { return partitions[:min(len(partitions), 64)] }
