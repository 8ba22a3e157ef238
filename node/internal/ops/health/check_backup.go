package health

import (
	"time"

	"kai/node/console"
)

// The limits follow the alerts KaiBackupTooOld, KaiBackupMissing, KaiRecoveryPointTooOld and KaiDrillOverdue.
const (
	staleIntervals      = 3
	firstSnapshotWithin = 3 * time.Hour
	recoveryPointSlack  = time.Minute
	staleDrill          = 8 * 24 * time.Hour
)

var noBucket = skipped("KAI_BACKUP_URL is not set")

func checkBucket(a *assessment) outcome {
	a.flag(a.reportsWhere(func(r *Report) bool { return r.Bucket != nil && r.Bucket.Error != "" }), problem{
		id: "bucket_access", severity: console.SeverityError, one: "cannot use the backup bucket",
		detail: func(n *Node) string { return n.Report.Bucket.Error },
		fix: "Check KAI_BACKUP_URL, that the bucket exists and is reachable, and that the nodes' credentials may " +
			"list, read and write it.",
	})
	a.flag(a.reportsWhere(func(r *Report) bool { return r.Bucket != nil && r.Bucket.OtherClusters != "" }), problem{
		id: "bucket_shared", severity: console.SeverityWarning,
		one:    "finds another cluster's name in the bucket's prefix",
		many:   "find another cluster's name in the bucket's prefix",
		detail: func(n *Node) string { return n.Report.Bucket.OtherClusters },
		fix: "Give each cluster its own prefix in KAI_BACKUP_URL. After the change, run " +
			"`kai backup register --confirm " + a.Status.Cluster.Name +
			"` and `kai backup create`. If the other cluster is retired, run `kai backup prune --forget ID` for " +
			"each of its IDs instead, and delete clusters/NAME/ once its disks are gone.",
	})
	having := a.reportsWhere(func(r *Report) bool { return r.Bucket != nil })
	pending := a.reportsWhere(func(r *Report) bool { return r.Bucket != nil && r.Bucket.Pending })
	switch {
	case len(having) == 0:
		return noBucket
	case len(pending) > 0:
		return outcome{console.CheckPending, "waiting for the bucket to answer " + count(len(pending), "node")}
	}
	return passed("%s can list, read and write it", count(len(having), "node"))
}

func checkBackups(a *assessment) outcome {
	b, now := a.Status.Backup, a.Status.Now
	if b == nil {
		a.note("no_backups", console.SeverityWarning, "Backups are off",
			"Set KAI_BACKUP_URL on every node. Replicas do not protect against deletions or the loss of all disks.")
		return outcome{}
	}
	a.flagPossibleLoss(b.PossibleLoss)
	failing := a.reportsWhere(func(r *Report) bool { return r.BackupError != "" })
	a.flag(failing, problem{
		id: "backup_errors", severity: console.SeverityWarning, one: "reports a backup error",
		many:   "report backup errors",
		detail: func(n *Node) string { return n.Report.BackupError },
		fix:    "Remove the cause that the error names. The nodes retry by themselves.",
	})
	const create = "Resolve any bucket or backup error, then run `kai backup create`."
	if b.Newest == nil && b.Inherited == nil {
		severity, fix := console.SeverityWarning, create
		switch scheduled := a.BackupInterval > 0; {
		case scheduled && a.longestUptime() > firstSnapshotWithin:
			severity = console.SeverityError
		case scheduled && b.LastError == "" && len(failing) == 0:
			fix = "Wait for the first scheduled snapshot, or run `kai backup create`."
		}
		a.note("no_snapshot", severity, "The bucket has no complete snapshot of this cluster", fix)
		return outcome{}
	}
	var age time.Duration
	var stale bool
	if b.Newest != nil {
		age = now.Sub(*b.Newest)
		stale = age > staleIntervals*a.BackupInterval
	} else { // the time that the cluster has slept does not count
		age = now.Sub(b.Inherited.Cut)
		stale = a.longestUptime() > firstSnapshotWithin && age > staleIntervals*a.BackupInterval
	}
	if a.BackupInterval > 0 && stale {
		a.note("backup_stale", console.SeverityError,
			"The newest snapshot is "+span(age)+" old, but KAI_BACKUP_INTERVAL is "+span(a.BackupInterval), create)
	}
	if b.RecoveryPoint == nil {
		return passed("the newest snapshot is %s old", span(age))
	}
	lag := now.Sub(*b.RecoveryPoint)
	if lag < -maxSkew {
		a.note("recovery_point_ahead", console.SeverityWarning, "The recovery point is "+span(-lag)+" in the future",
			"Check that the clocks are right: they are behind, or have been ahead. Writes are still backed up, but "+
				"`kai backup restore --time` refuses the times until the clocks have caught up with the log.")
		return outcome{}
	}
	if lag > recoveryPointSlack+staleIntervals*time.Duration(b.ContinuousSeconds*float64(time.Second)) {
		a.note("recovery_point_stale", console.SeverityError, "Continuous backup is "+span(lag)+" behind",
			"Resolve any bucket or backup error. Every partition needs a quorum, and every node the same "+
				"KAI_BACKUP_CONTINUOUS.")
	}
	return passed("the newest snapshot is %s old, and the recovery point %s", span(age), span(lag))
}

func (a *assessment) longestUptime() time.Duration {
	longest := a.Status.Now.Sub(a.Status.Started)
	for _, n := range a.reporting {
		longest = max(longest, time.Duration(n.Report.UptimeSeconds)*time.Second)
	}
	return longest
}

func checkDrill(a *assessment) outcome {
	const fix = "Run `kai backup drill` regularly to prove that the snapshots restore."
	switch b := a.Status.Backup; {
	case b == nil:
		return noBucket
	case b.Drill == nil:
		a.note("no_drill", console.SeverityInfo, "No restore drill is recorded", fix)
		return skipped("none is recorded")
	}
	d := a.Status.Backup.Drill
	age := a.Status.Now.Sub(d.At)
	switch {
	case !d.OK:
		a.note("drill_failed", console.SeverityError, "The last restore drill failed "+span(age)+" ago",
			"Run `kai backup verify --read-data`, take a new snapshot, and repeat `kai backup drill`.", d.Error)
	case age > staleDrill:
		a.note("drill_stale", console.SeverityWarning, "The last restore drill was "+span(age)+" ago", fix)
	}
	return passed("passed %s ago", span(age))
}
