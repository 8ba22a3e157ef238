package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"kai/backup"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/cli/backupctl"
	"kai/node/internal/cli/progress"
)

// shownPrune is what prune removed, or would remove in a dry run.
type shownPrune struct {
	Snapshots []string `json:"snapshots"`
	Packs     int      `json:"packs"`
	Bytes     int64    `json:"bytes"`
	Condemned int      `json:"condemned"`      // unused packs in their grace period
	Held      []string `json:"held,omitempty"` // snapshots kept because no newer one is intact
	DryRun    bool     `json:"dry_run"`
	// LogObjects and LogBytes count what was removed of the continuous backup.
	LogObjects int   `json:"log_objects,omitempty"`
	LogBytes   int64 `json:"log_bytes,omitempty"`
}

func (a app) backupPruneCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "prune", Short: "Remove old snapshots and unused packs", Args: cobra.NoArgs,
		Long: `Remove expired incomplete snapshots, and the complete ones of each cluster that are
neither among the newest (--keep) nor the first of a retained hour, day or week (UTC).
Periods without a snapshot do not count. An unused pack is marked once it is older than
the grace period, and deleted one grace period later. Continuous backup is kept back to the oldest of the --keep
newest snapshots. Until a resumed cluster has a snapshot of its own, the snapshots and
the continuous backup of the cluster that it started from are all kept.

If --keep times KAI_BACKUP_INTERVAL is a day or more, as it is by default, everything that
a restore to a time of the last day needs is kept too.

Clusters with another name than KAI_CLUSTER are left alone, except the one to --forget.
If KAI_CLUSTER is not set and the bucket has no cluster named kai, all are pruned.

Nodes prune automatically. Pruning is safe while snapshots and restores are running.`,
		Example: "  kai backup prune --keep 7 --keep-daily 14 --dry-run",
	}
	f := newBackupFlags(cmd)
	opts := backup.PruneOptions{Dependent: backup.LogPruner{}}
	cmd.Flags().IntVar(&opts.Keep, "keep", 0, "complete snapshots to keep per cluster (default: KAI_BACKUP_KEEP)")
	cmd.Flags().IntVar(&opts.Retention.Hourly, "keep-hourly", 0,
		"hours whose first snapshot is kept (default: KAI_BACKUP_KEEP_HOURLY)")
	cmd.Flags().IntVar(&opts.Retention.Daily, "keep-daily", 0,
		"days whose first snapshot is kept (default: KAI_BACKUP_KEEP_DAILY)")
	cmd.Flags().IntVar(&opts.Retention.Weekly, "keep-weekly", 0,
		"weeks whose first snapshot is kept (default: KAI_BACKUP_KEEP_WEEKLY)")
	cmd.Flags().StringVar(&opts.Forget, "forget", "", "remove all snapshots of the cluster with this ID or ID prefix")
	durationFlag(cmd, &opts.Grace, "grace", 24*time.Hour, "grace period for unused packs")
	cmd.Flags().BoolVar(&opts.DryRun, "dry-run", false, "show what would be removed, without removing it")
	cmd.RunE = a.withBucket(f, func(ctx context.Context, r backupRun) error {
		byDefault := func(flag string, target *int, setting int) {
			if !cmd.Flags().Changed(flag) {
				*target = setting
			}
		}
		byDefault("keep", &opts.Keep, r.config.BackupKeep)
		byDefault("keep-hourly", &opts.Retention.Hourly, r.config.BackupKeepHourly)
		byDefault("keep-daily", &opts.Retention.Daily, r.config.BackupKeepDaily)
		byDefault("keep-weekly", &opts.Retention.Weekly, r.config.BackupKeepWeekly)
		if age := opts.Retention; min(age.Hourly, age.Daily, age.Weekly) < 0 {
			return &backupctl.UsageError{Reason: "--keep-hourly, --keep-daily and --keep-weekly must not be negative"}
		}
		if opts.Keep < 1 || opts.Grace <= 0 {
			return &backupctl.UsageError{Reason: "--keep must be at least 1, and --grace must be positive"}
		}
		opts.Window = archive.RestoreWindow(opts.Keep, r.config.BackupInterval)
		names, err := backup.ClusterNames(ctx, r.Bucket)
		if err != nil {
			return err
		}
		// A machine that only has the bucket's URL need not know the name.
		if _, set := a.environ["KAI_CLUSTER"]; set || slices.Contains(names, r.config.Cluster) {
			opts.Name = r.config.Cluster
		}
		done, err := backup.Prune(ctx, r.Bucket, opts)
		if err != nil {
			return err
		}
		shown := shownPrune{
			Snapshots: append([]string{}, done.Snapshots...), Packs: done.Packs, Bytes: done.Bytes,
			Condemned: done.Condemned, Held: done.Held, DryRun: opts.DryRun,
			LogObjects: done.Objects, LogBytes: done.ObjectBytes,
		}
		return a.printResult(f.output, shown, shown.print)
	})
	return cmd
}

func (s shownPrune) print(p printer) {
	verb := "removed"
	if s.DryRun {
		verb = "dry run: would remove"
	}
	p.line(fmt.Sprintf("%s %s and %s (%s); %s in the grace period", verb,
		number(len(s.Snapshots), "snapshot", "snapshots"), number(s.Packs, "pack", "packs"), progress.Size(s.Bytes),
		number(s.Condemned, "unused pack is", "unused packs are")))
	for _, name := range s.Snapshots {
		p.line("  " + name)
	}
	if s.LogObjects > 0 {
		p.line(fmt.Sprintf("%s %s (%s)", verb, number(s.LogObjects, "log object", "log objects"), progress.Size(s.LogBytes)))
	}
	for _, name := range s.Held {
		p.line(p.bad("keeping " + name + " because no newer snapshot is intact: run kai backup verify --read-data"))
	}
}
