package member

import (
	"context"
	"fmt"
	"slices"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/ops/health"
	"kai/node/internal/storage/damage"
)

// maxReportedPartitions bounds the partition numbers in a health report.
const maxReportedPartitions = 16

// refuseLost guards a read of the store that bypasses the replica.
func (d *DataPath) refuseLost(p ring.Partition) error {
	if d.Replica.Damage(p) == damage.Lost {
		return damage.ErrLost
	}
	return nil
}

func (d *DataPath) hasDamage() bool { return len(d.Repairer.Damaged()) > 0 }

// restoreCommand returns the command that restores p from the newest snapshot, or nothing if there is none. It names
// the snapshot, because the next one after a recovery lacks the lost records.
func (d *DataPath) restoreCommand(p ring.Partition) string {
	if d.Archiver == nil || d.Archiver.NewestName() == "" {
		return ""
	}
	command := fmt.Sprintf("kai backup restore %s --older --partition %d", d.Archiver.NewestName(), p)
	if d.Continuous != nil {
		command += " --time latest"
	}
	return command
}

// snapshotKeys implements repair.Options.Snapshot.
func (d *DataPath) snapshotKeys(ctx context.Context, p ring.Partition, fn func(key []byte)) (time.Time, error) {
	if d.Archiver == nil {
		return time.Time{}, nil
	}
	return d.Archiver.NewestKeys(ctx, p, fn)
}

// damageReason is the lifecycle's description of partitions that this node does not serve, or nothing.
func (d *DataPath) damageReason() string {
	lost := slices.DeleteFunc(d.Repairer.Damaged(), func(r damage.Report) bool { return r.Kind != damage.Lost })
	if len(lost) == 0 {
		return ""
	}
	return fmt.Sprintf("this node's disk has lost records of %d of %d partitions; see kai doctor",
		len(lost), d.Founding.Partitions)
}

// DamageReport returns nil unless this node has damaged partitions.
func (d *DataPath) DamageReport() *health.Damage {
	all := d.Repairer.Damaged()
	if len(all) == 0 {
		return nil
	}
	report := &health.Damage{Count: len(all), Continuous: d.Continuous != nil}
	for _, r := range all {
		if len(report.Partitions) < maxReportedPartitions {
			report.Partitions = append(report.Partitions, int(r.Partition))
		}
		if r.Kind == damage.Lost || r.Obstacle != nil {
			report.Failing.Add(r.Partition)
		}
		if r.Obstacle != nil && (report.Obstacle == "" || r.NoReplica() && !report.NoReplica) {
			report.Obstacle = fmt.Sprintf("partition %d: %v", r.Partition, r.Obstacle)
			report.NoReplica, report.RestoreCommand = r.NoReplica(), d.restoreCommand(r.Partition)
		}
	}
	return report
}
