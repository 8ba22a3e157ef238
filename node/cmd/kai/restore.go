package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"kai/node/console"
	"kai/node/internal/base/amount"
	"kai/node/internal/bucket/continuous"
	"kai/node/internal/cli/backupctl"
	"kai/node/internal/wire/flight"
	"kai/node/internal/wire/tracing"
)

const restoreHelp = `Restore a snapshot, by default the newest, into a running cluster of any size.
Clients can keep writing, and a failed restore can be repeated. Keys that are not in
the snapshot are never changed. For the others, the mode decides:

  default      keep newer values and newer deletions
  --missing    restore deleted and absent keys; keep every live key
  --overwrite  return to the snapshot, replacing newer values and deletions

With continuous backup on the nodes, --time restores the state at any time in the
window that kai backup list shows, from the snapshot before it and the log. No write
that began after that time is restored. Writes of the last few seconds before it may
be missing: the result says up to when it is complete. Node clocks define the time.

Tombstones are kept only until the next snapshot, so an older snapshot can bring
deleted keys back. The default mode therefore needs --older for any of the cluster's
snapshots but the newest. Repeating a restore from another cluster has the same risk.

Restored keys get new CAS tokens.

Exit codes: 0 success; 1 failure, skipped partitions, or no match for --key or for a
--prefix that looks like a pattern; 2 invalid usage; 3 node unreachable.`

func (a app) backupRestoreCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "restore [SNAPSHOT]", Short: "Restore a snapshot into a running cluster", Args: cobra.MaximumNArgs(1),
		Long: restoreHelp,
		Example: `  kai backup restore --admin 10.0.0.5:11214
  kai backup restore --prefix user: --missing --dry-run
  kai backup restore --time -10m --prefix user: --missing
  kai backup restore before-upgrade --key user:17 --overwrite`,
	}
	f := newBackupFlags(cmd)
	f.ask = a.newAsk(cmd, 5*time.Second)
	f.addAllowUnauthenticated(cmd)
	var opts backupctl.RestoreOptions
	flags := cmd.Flags()
	flags.StringVar(&opts.Key, "key", "", "restore only this key")
	flags.StringVar(&opts.Prefix, "prefix", "", "restore only keys that start with this text (not a pattern)")
	flags.BoolVar(&opts.Partial, "partial", false,
		"skip damaged partitions, and accept gaps and ambiguous times in the log")
	flags.BoolVar(&opts.Older, "older", false, "allow a snapshot that is not the newest; deleted keys may reappear")
	flags.BoolVar(&opts.DryRun, "dry-run", false, "count what would be restored, without writing")
	when := flags.String("time", "", "restore the state at this time: 2026-03-01T12:00:00Z, -10m or latest")
	partition := flags.Int("partition", -1, "restore only this partition of the snapshot")
	missing := flags.Bool("missing", false, "restore deleted and absent keys, and keep all live keys")
	overwrite := flags.Bool("overwrite", false, "replace newer values and deletions too")
	cmd.RunE = a.withBucket(f, func(ctx context.Context, r backupRun) (err error) {
		if opts.Mode, err = restoreMode(*missing, *overwrite); err != nil {
			return err
		}
		if flags.Changed("time") {
			t, err := parseRestoreTime(*when, time.Now())
			if err != nil {
				return &backupctl.UsageError{Reason: err.Error()}
			}
			opts.Time = &t
		}
		if *partition >= 0 {
			opts.Partition = partition
		}
		ctx, opts.Snapshot = a.traced(ctx), r.snapshot
		plan, err := r.PlanRestore(ctx, opts)
		if err != nil {
			return err
		}
		defer plan.Close()
		defer a.followVerdict(ctx, r.Client(r.Admin), f.ask, f.output,
			"Where a quorum is missing, the restore retries for about 30 seconds and then fails. It can be repeated.")()
		result, err := r.Restore(ctx, plan)
		show := func(p printer) { printRestore(p, result, opts.Mode, err == nil) }
		return cmp.Or(err, a.printResult(f.output, result, show))
	})
	return cmd
}

// parseRestoreTime parses the value of --time. It returns the zero time for "latest".
func parseRestoreTime(text string, now time.Time) (time.Time, error) {
	if text == "latest" {
		return time.Time{}, nil
	}
	t, err := time.Parse(time.RFC3339, text)
	if ago, relative := strings.CutPrefix(text, "-"); relative {
		var d time.Duration
		d, err = amount.ParseDuration(ago)
		t = now.Add(-d)
	}
	switch {
	case err != nil || t.Unix() <= 0:
		return t, fmt.Errorf("invalid --time %q: use a time with its zone (2026-03-01T12:00:00Z), "+
			"a duration before now (-10m), or latest", text)
	case t.After(now):
		return t, fmt.Errorf("--time %s is in the future: check its zone, or use latest", continuous.FormatTime(t))
	}
	return t.UTC(), nil
}

func restoreMode(missing, overwrite bool) (console.RestoreMode, error) {
	switch {
	case missing && overwrite:
		return "", &backupctl.UsageError{Reason: "--missing keeps live keys and --overwrite replaces them: choose one"}
	case missing:
		return console.RestoreMissing, nil
	case overwrite:
		return console.RestoreOverwrite, nil
	}
	return console.RestoreMerge, nil
}

func printRestore(p printer, r backupctl.RestoreResult, mode console.RestoreMode, succeeded bool) {
	const maxFaults = 20
	for _, fault := range r.Faults[:min(len(r.Faults), maxFaults)] {
		p.line(p.bad(fault))
	}
	if more := len(r.Faults) - maxFaults; more > 0 {
		p.line(p.bad(fmt.Sprintf("… and %d more; -o json lists all", more)))
	}
	if !succeeded && r.Restoration == (console.Restoration{}) {
		return
	}
	restored, replayed := "restored", "replayed"
	if r.DryRun {
		restored, replayed = "dry run: would restore", "would replay"
	}
	p.line(fmt.Sprintf("%s %d of %s from snapshot %s", restored, r.Restored, recordCount(r.Records), r.Snapshot))
	if r.Log != nil {
		p.line("  and the log, with " + pointLine(r.Log))
	}
	if r.Newer > 0 && mode == console.RestoreMissing {
		p.line(fmt.Sprintf("  %d skipped: the key exists", r.Newer))
	} else if r.Newer > 0 {
		p.line(fmt.Sprintf("  %d skipped: the cluster has the same or a newer value, or a newer deletion", r.Newer))
	}
	if r.Expired > 0 {
		p.line(fmt.Sprintf("  %d skipped: expired", r.Expired))
	}
	if r.Tombstones > 0 && mode != console.RestoreMissing {
		p.line(fmt.Sprintf("  %s %s from the backup", replayed, number(int(r.Tombstones), "deletion", "deletions")))
	}
	if !succeeded || r.Restored > 0 {
		return
	}
	if r.Log != nil {
		p.line(p.bad("nothing to restore: for keys lost before this time, use an earlier --time"))
	} else {
		p.line(p.bad("nothing to restore: for keys lost before this snapshot, name an earlier one from kai backup list"))
	}
	if mode == console.RestoreMerge && r.Newer > 0 {
		p.line("use --missing to restore keys deleted since, or --overwrite to replace newer values too")
	}
}

// traced puts all requests into one trace: the one in TRACEPARENT if that is set, otherwise a new one.
func (a app) traced(ctx context.Context) context.Context {
	ctx = propagation.TraceContext{}.Extract(ctx, propagation.MapCarrier{"traceparent": a.environ["TRACEPARENT"]})
	if trace.SpanContextFromContext(ctx).IsValid() {
		return ctx
	}
	return trace.ContextWithRemoteSpanContext(ctx, flight.NewContext().Remote().WithSpanID(tracing.NoParent))
}

// pointLine says up to when a restore or a check is complete.
func pointLine(info *backupctl.PointInfo) string {
	return fmt.Sprintf("every write acknowledged before %s (%s ago); %s in %s",
		continuous.FormatTime(info.Complete), time.Since(info.Complete).Round(time.Second),
		number(int(info.Records), "change", "changes"), number(info.Objects, "log object", "log objects"))
}
