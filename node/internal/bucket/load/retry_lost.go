package load

import (
	"context"
	"fmt"
	"slices"
	"time"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
)

// This file tries again to load the partitions that damage.go could not rebuild: before and while the node serves.

// awaitRepair follows a pass over the snapshot. It returns the partitions without which the node starts, and the cause
// of their loss. It delays that start, and repeats the pass, in two cases:
//
//   - No partition with data has been loaded, so serving would be of no use.
//   - The cluster resumes from a hibernation, and the grace period has not passed. Once it serves, its old disks are
//     rejected, and they may hold the only intact copy.
func (l *loader) awaitRepair(ctx context.Context) (lost []int, cause, err error) {
	m, began, partitions := l.manifest, time.Now(), len(l.Initial)
	var logged time.Time
	for {
		lost, cause = l.left()             // the partitions that are still unloaded, and the damage that explains it
		if len(lost) > 0 && cause == nil { // they are unloaded, but not because of damage
			return nil, nil, errInterrupted
		}
		// Has this node loaded any of its initial partitions that is not empty?
		hasData := slices.ContainsFunc(l.founded(), func(p ring.Partition) bool {
			return !l.unloaded(p) && bytesOf(m, int(p), partitions) > 0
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
	// The snapshot is not pinned, because a pin stops the purging of tombstones. A prune keeps it anyway, as long as
	// the generation has partitions that it has never loaded.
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
	err = a.learnAll(ctx, m, wanted) // passes their records to the replica, and notes losses in a.damage
	for _, p := range partitions {
		if fault := faultOf(m, p, len(a.Initial), a.damage.lost); fault != nil {
			lost, cause = append(lost, p), fault
		}
	}
	return lost, cause, err
}
