package member

import (
	"time"

	"kai/node/internal/ops/health"
	"kai/node/internal/replication/repair"
)

// purgeAllowance is how long a dead record may wait before its partition is overdue, beyond any rest of the
// partition. It may take twice the purge age and two snapshots after the next; two hours are for scans and uploads.
func (m *Member) purgeAllowance() time.Duration {
	allowance := 2*m.cfg.PurgeAfter + 2*time.Hour
	if m.bucket != nil {
		allowance += 3 * m.cfg.BackupInterval
	}
	return allowance
}

// PurgeBacklog is empty if purging is turned off, or the node is sealed.
func (m *Member) PurgeBacklog(d *DataPath) repair.Backlog {
	if m.cfg.PurgeAfter == 0 || m.Lifecycle.Closed() {
		return repair.Backlog{}
	}
	return d.Repairer.Backlog(m.purgeAllowance())
}

// PurgingReport returns nil if purging is turned off.
func (m *Member) PurgingReport(d *DataPath) *health.Purging {
	if m.cfg.PurgeAfter == 0 {
		return nil
	}
	b := m.PurgeBacklog(d)
	report := &health.Purging{Lag: b.Lag, Overdue: b.Overdue, Cause: string(b.Obstacle)}
	if b.Obstacle != repair.NoSnapshot && b.Obstacle != repair.OldSnapshot {
		return report
	}
	if d.horizon == nil { // only KAI_PURGE_AFTER holds the horizon back, so the last pass is long ago
		report.Cause = string(repair.Slow)
		return report
	}
	switch age := d.horizon.PurgeAge(); {
	case d.Continuous.LimitPurge(age) != age:
		report.Cause = health.PurgeHeldByLog
	case d.horizon.Pinned():
		report.Cause = health.PurgeHeldByRestore
	}
	return report
}
