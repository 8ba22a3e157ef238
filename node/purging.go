package node

import (
	"time"

	"kai/node/internal/ops/health"
	"kai/node/repair"
)

// purgeAllowance is how long a dead record may wait before its partition is overdue. It may take twice the purge age,
// an hour of rest, and two snapshots after the next; the second hour is for passes and uploads.
func (n *node) purgeAllowance() time.Duration {
	allowance := 2*n.cfg.PurgeAfter + 2*time.Hour
	if n.bucket != nil {
		allowance += 3 * n.cfg.BackupInterval
	}
	return allowance
}

// purgeBacklog is empty if purging is turned off, or the node is sealed.
func (n *node) purgeBacklog(d *dataPath) repair.Backlog {
	if n.cfg.PurgeAfter == 0 || n.seal.Closed() {
		return repair.Backlog{}
	}
	return d.repairer.Backlog(n.purgeAllowance())
}

// purgingReport returns nil if purging is turned off.
func (n *node) purgingReport(d *dataPath) *health.Purging {
	if n.cfg.PurgeAfter == 0 {
		return nil
	}
	b := n.purgeBacklog(d)
	report := &health.Purging{Lag: b.Lag, Overdue: b.Overdue, Cause: string(b.Obstacle)}
	if b.Obstacle != repair.NoSnapshot && b.Obstacle != repair.OldSnapshot {
		return report
	}
	if d.horizon == nil { // only KAI_PURGE_AFTER holds the horizon back, so the last pass is long ago
		report.Cause = string(repair.Slow)
		return report
	}
	switch age := d.horizon.PurgeAge(); {
	case d.continuous.LimitPurge(age) != age:
		report.Cause = health.PurgeHeldByLog
	case d.horizon.Pinned():
		report.Cause = health.PurgeHeldByRestore
	}
	return report
}
