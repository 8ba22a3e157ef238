package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/spf13/cobra"
	"gocloud.dev/gcerrors"

	"kai/backup"
	"kai/node/internal/cli/backupctl"
)

// shownVerify is the JSON output of verify.
type shownVerify struct {
	backupctl.Verification
	Faults []shownFault `json:"faults"`
}

type shownFault struct {
	Object    string `json:"object"`
	Partition int    `json:"partition"`
	Error     string `json:"error"`
}

func (a app) backupVerifyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "verify [SNAPSHOT]", Short: "Check a snapshot for missing or corrupt objects", Args: cobra.MaximumNArgs(1),
		Long: `Check a snapshot, by default the newest: its manifest, its tables, and that every
pack exists with the expected size. Only --read-data detects corruption inside a pack.
The continuous backup that follows the snapshot is checked too, up to the next one.

Damaged objects are listed and the exit code is 1. Damaged packs are also marked in
the bucket, so that running nodes upload their contents again in a new snapshot.
With write access, the result is stored in the bucket, and the console shows it.`,
		Example: "  kai backup verify --read-data",
	}
	f := newBackupFlags(cmd)
	f.addAllowUnauthenticated(cmd)
	readData := cmd.Flags().Bool("read-data", false, "download and check every pack")
	cmd.RunE = a.withBucket(f, func(ctx context.Context, r backupRun) error {
		v, err := r.Verify(ctx, r.snapshot, *readData)
		damaged := cmp.Or(damageError(v), v.TailDamage, gapError(v.Log))
		if r.RecordVerify(ctx, r.snapshot, *readData, v, cmp.Or(err, damaged)); err != nil {
			return err
		}
		shown := shownVerify{v, []shownFault{}}
		for _, fault := range v.Faults {
			shown.Faults = append(shown.Faults, shownFault{fault.Object, fault.Partition, fault.Err.Error()})
		}
		err = a.printResult(f.output, shown, func(p printer) {
			printVerification(p, v)
			printLogVerification(p, v.Log)
		})
		return cmp.Or(err, damaged)
	})
	return cmd
}

func printVerification(p printer, v backupctl.Verification) {
	contents := snapshotRecords(v.Count) + " in " + number(v.Packs, "pack", "packs")
	switch {
	case len(v.Faults) > 0:
		for _, line := range damage(v.Faults) {
			p.line(p.bad(line))
		}
	case v.ReadData:
		p.line(p.good(fmt.Sprintf("snapshot %s is intact: %s", v.Snapshot, contents)))
	default:
		p.line(fmt.Sprintf("snapshot %s has no missing objects: %s", v.Snapshot, contents))
		p.line("the records were not read: use --read-data to detect corruption")
	}
}

func printLogVerification(p printer, log *backupctl.PointInfo) {
	if log == nil {
		return
	}
	for _, fault := range log.Faults {
		p.line(p.bad(fault))
	}
	p.line("the log after it has " + pointLine(log))
}

func gapError(log *backupctl.PointInfo) error {
	if log == nil || log.Gap == "" {
		return nil
	}
	return fmt.Errorf("%s. Times after the next snapshot are not affected: run kai backup create", log.Gap)
}

// damageError states the extent of any damage, and how to repair it.
func damageError(v backupctl.Verification) error {
	if len(v.Faults) == 0 {
		return nil
	}
	impact := ""
	if n := len(v.Unrestorable); n > 0 {
		impact = fmt.Sprintf(", and %s cannot be restored in full", number(n, "partition", "partitions"))
	} else if v.ReadData {
		impact = ", but all of its records are still readable"
	}
	repair := "repeat this command with write access to the bucket, then run kai backup create"
	if v.Reported {
		repair = "run kai backup create, which no longer reuses these objects"
	}
	return fmt.Errorf("snapshot %s is damaged: %s missing or corrupt%s. To get an intact snapshot from a running "+
		"cluster, %s", v.Snapshot, number(len(damage(v.Faults)), "object is", "objects are"), impact, repair)
}

// damage returns one line per damaged object, with its shortest error and the partitions that use it. One pack can
// cause a different error in each of hundreds of partitions.
func damage(faults []backup.Fault) (lines []string) {
	problems, partitions := map[string][]string{}, map[string][]int{}
	for _, f := range faults {
		problem := ": " + f.Err.Error()
		if gcerrors.Code(f.Err) == gcerrors.NotFound {
			problem = " is missing"
		}
		problems[f.Object] = append(problems[f.Object], problem)
		partitions[f.Object] = append(partitions[f.Object], f.Partition)
	}
	for _, object := range slices.Sorted(maps.Keys(problems)) {
		distinct := slices.Compact(slices.Sorted(slices.Values(problems[object])))
		line := object + slices.MinFunc(distinct, func(a, b string) int { return cmp.Compare(len(a), len(b)) })
		if more := len(distinct) - 1; more > 0 {
			line += ", and " + number(more, "more error", "more errors")
		}
		users := slices.Compact(slices.Sorted(slices.Values(partitions[object])))
		lines = append(lines, line+"; "+word(len(users), "partition", "partitions")+" "+ranges(users))
	}
	return lines
}
