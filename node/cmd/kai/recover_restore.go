package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"kai/node"
	"kai/node/console"
	"kai/node/internal/bucket/continuous"
	"kai/node/internal/cli/backupctl"
)

// recoveryRestore is the restore that follows a recovery when the cluster has continuous backup.
type recoveryRestore struct {
	backupctl.Controller
	plan       *backupctl.RestorePlan
	partitions int
}

// shownRecovery is the JSON output of recover.
type shownRecovery struct {
	console.Recovery
	Restore *backupctl.RestoreResult `json:"restore,omitempty"`
}

// planRecoveryRestore returns nil if the cluster has no continuous backup or no lost partition.
func (a app) planRecoveryRestore(ctx context.Context, client console.Client, q ask) (*recoveryRestore, error) {
	asking, cancel := context.WithTimeout(ctx, q.timeout)
	defer cancel()
	st, err := client.Status(asking)
	if err != nil || st.Backup == nil || st.Backup.ContinuousSeconds == 0 {
		return nil, nil // the recovery itself reports a node that does not answer
	}
	if lost, err := client.Lost(asking); err != nil || len(lost.Partitions) == 0 {
		return nil, nil
	}
	r := &recoveryRestore{partitions: st.Cluster.Partitions}
	if err := r.open(ctx, a, q, st); err != nil {
		return nil, failed{exitFailure, fmt.Errorf("nothing was recovered, because the continuous backup cannot be "+
			"read: %w; set KAI_BACKUP_URL and KAI_BACKUP_KEY as on the nodes, or pass --no-restore", err)}
	}
	return r, nil
}

func (r *recoveryRestore) open(ctx context.Context, a app, q ask, st console.Status) error {
	config, err := node.Load(a.environ)
	if err != nil {
		return err
	}
	if config.BackupURL == "" {
		return errors.New("no bucket is configured")
	}
	if r.Controller, err = a.backupController(&backupFlags{ask: q}); err != nil {
		return err
	}
	if r.Bucket, err = node.OpenBucket(ctx, config, config.BackupURL, false); err != nil {
		return err
	}
	if r.plan, err = r.PlanRecovery(ctx, st); err != nil {
		_ = r.Bucket.Close() // nothing is buffered
	}
	return err
}

func (r *recoveryRestore) close() {
	if r != nil {
		r.plan.Close()
		_ = r.Bucket.Close() // nothing is buffered
	}
}

// withHint extends the error of a recovery that the node may have carried out all the same.
func (r *recoveryRestore) withHint(err error) error {
	if r == nil || !errors.Is(err, console.ErrUnreachable) {
		return err
	}
	return fmt.Errorf("%w; the node may still recover the partitions, and another kai recover would not restore "+
		"those: follow it with %s", err, r.command())
}

// command repeats the restore by hand.
func (r *recoveryRestore) command() string {
	return "kai backup restore " + r.plan.Snapshot() + " --time latest --older --partial"
}

// run restores the partitions that were recovered. It returns nil if there is nothing to do.
func (r *recoveryRestore) run(ctx context.Context, recovery console.Recovery) (*backupctl.RestoreResult, error) {
	var partitions []int
	for _, p := range recovery.Partitions {
		if p.Recovered {
			partitions = append(partitions, p.Partition)
		}
	}
	if r == nil || len(partitions) == 0 {
		return nil, nil
	}
	r.plan.Only(partitions, r.partitions)
	result, err := r.Restore(ctx, r.plan)
	if err != nil {
		err = failed{exitFailure, fmt.Errorf("the partitions were recovered, but not restored in full: %w; "+
			"repeat it with %s", err, r.command())}
	}
	return &result, err
}

// pointLine says up to when a restore or a check is complete.
func pointLine(info *backupctl.PointInfo) string {
	return fmt.Sprintf("every write acknowledged before %s (%s ago); %s in %s",
		continuous.FormatTime(info.Complete), time.Since(info.Complete).Round(time.Second),
		number(int(info.Records), "change", "changes"), number(info.Objects, "log object", "log objects"))
}
