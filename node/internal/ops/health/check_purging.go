package health

import (
	"fmt"
	"time"

	"kai/node/console"
)

// Purging is a node's backlog of tombstones and expired values.
type Purging struct {
	Lag     time.Duration `json:"lag_ns,omitempty"`
	Overdue int           `json:"overdue,omitempty"` // partitions
	// Cause is what holds back most of them: a repair.Obstacle, PurgeHeldByRestore or PurgeHeldByLog.
	Cause string `json:"cause,omitempty"`
}

// Causes of an old purge horizon, other than the age of the newest snapshot.
const (
	PurgeHeldByRestore = "restore"
	PurgeHeldByLog     = "log"
)

// purgeCauses are in the order in which they should be fixed. The last one also stands for those of later releases.
var purgeCauses = []struct{ cause, because, fix string }{
	{"member_away", "a replica is unreachable",
		"Restart or replace the nodes that are down. A purge needs all replicas of its partition."},
	{"no_snapshot", "the bucket has no usable snapshot",
		"Run `kai backup create`, and check KAI_BACKUP_INTERVAL and KAI_BACKUP_KEY. " +
			"Deletions must reach a snapshot first."},
	{"old_snapshot", "the newest snapshot is too old",
		"Run `kai backup create`, and set KAI_BACKUP_INTERVAL if it is 0. Deletions must reach a snapshot first."},
	{PurgeHeldByRestore, "a restore has pinned an old snapshot", "Let the restore finish, or stop it."},
	{PurgeHeldByLog, "continuous backup has stalled",
		"Fix the error that `kai status` shows for backups. Deletions must reach the log first."},
	{"moving", "partitions have been moving",
		"Let the moves finish. `kai ring` shows them; check KAI_TRANSFER_RATE and the receiving nodes."},
	{"unconfirmed", "replicas do not confirm the deletions",
		"Run `kai backup create` while no node joins or leaves. If that does not help, check the clocks, and that " +
			"all nodes reach the bucket and run the same version."},
	{"failing", "scans or purge requests fail",
		"Check the nodes' disks, and look for `purge failed` with KAI_LOG_LEVEL=debug."},
	{"slow", "purges take too long", "Check the nodes' disks and CPUs, or add nodes."},
}

func purgeCause(p *Purging) int {
	for i, c := range purgeCauses {
		if c.cause == p.Cause {
			return i
		}
	}
	return len(purgeCauses) - 1
}

// checkPurging adds one finding, for the first cause that any node reports.
func checkPurging(a *assessment) outcome {
	reporting := a.reportsWhere(func(r *Report) bool { return r.Purging != nil })
	if len(reporting) == 0 {
		return skipped("no node reports that it purges")
	}
	behind := a.reportsWhere(func(r *Report) bool { return r.Purging != nil && r.Purging.Overdue > 0 })
	first := len(purgeCauses) - 1
	for _, n := range behind {
		first = min(first, purgeCause(n.Report.Purging))
	}
	c := purgeCauses[first]
	what := "behind with purging deleted and expired records because " + c.because
	a.flag(behind, problem{
		id: "purge_behind", severity: console.SeverityWarning, one: "is " + what, many: "are " + what, fix: c.fix,
		detail: func(n *Node) string {
			p := n.Report.Purging
			return fmt.Sprintf("%s, for up to %s: %s%s", count(p.Overdue, "partition"), span(p.Lag),
				purgeCauses[purgeCause(p)].because, diskForecast(n.Report))
		},
	})
	return passed("deleted and expired records are purged on schedule")
}
