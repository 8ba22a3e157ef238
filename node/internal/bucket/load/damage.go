package load

import (
	"context"
	"maps"
	"slices"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/rebuild"
)

// This file lets a load continue when some partitions of its snapshot are damaged. Such a partition is rebuilt from
// older snapshots and the log. If that fails it is lost: the Quarantine withholds it from clients, and tries again
// until the bucket is repaired or an operator accepts the loss with kai backup salvage; see retry_lost.go.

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
	// The rebuild gets the wanted partitions that were lost before, and those that have just failed.
	damaged := slices.DeleteFunc(slices.Sorted(maps.Keys(s.lost)), func(p int) bool { return !want(p) })
	for _, f := range done.Faults {
		damaged = append(damaged, f.Partition)
	}
	if len(damaged) == 0 {
		return nil
	}
	// The note in the bucket lists all known damage, wanted or not, so that no later snapshot reuses those packs.
	known := done.Faults
	for p, cause := range s.lost {
		known = append(known, backup.Fault{Partition: p, Err: cause})
	}
	if err := backup.NoteDamage(ctx, b, m, known); err != nil {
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

// firstForLog shortens a list of partitions for the log.
func firstForLog(partitions []int) []int { return partitions[:min(len(partitions), 64)] }
