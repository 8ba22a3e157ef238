package main

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"kai/backup"
	"kai/node/internal/bucket/catalog"
	"kai/node/internal/bucket/continuous"
	"kai/node/internal/cli/progress"
)

const recordsHelp = `Record counts are keys that hold a value, including expired ones that were not yet
purged. For snapshots from older builds only an upper bound is stored;
"kai backup verify --read-data" counts those exactly.`

func (a app) backupListCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "list", Short: "List snapshots, oldest first", Args: cobra.NoArgs,
		Long: "List the snapshots in a bucket, oldest first, and the times that continuous backup\ncan restore.\n\n" +
			recordsHelp,
		Example: "  kai backup list --url file:///var/backups/kai -o json",
	}
	f := newBackupFlags(cmd)
	cmd.RunE = a.withBucket(f, func(ctx context.Context, r backupRun) error {
		all, err := r.List(ctx)
		if err != nil {
			return err
		}
		r.NoteTail(ctx)
		return a.printResult(f.output, all, func(p printer) { printSnapshots(p, all) })
	})
	return cmd
}

func printSnapshots(p printer, all []catalog.Info) {
	rows := [][]string{{"SNAPSHOT", "CLUSTER", "STATE", "AGE", "RECORDS", "SIZE", "UPLOADED", "PACKS"}}
	for _, s := range all {
		age, figures := "-", []string{"-", "-", "-", "-"}
		if !s.Cut.IsZero() {
			age = time.Since(s.Cut).Round(time.Second).String()
		}
		if s.State == catalog.StateComplete {
			figures = []string{fmt.Sprint(countQualifier(s.Count), s.Records),
				progress.Size(s.Bytes), progress.Size(s.Uploaded), fmt.Sprint(s.Packs)}
		}
		rows = append(rows, append([]string{s.Snapshot, s.Cluster[:min(len(s.Cluster), 8)], s.State, age}, figures...))
	}
	p.table(rows)
	for _, w := range catalog.Windows(all) {
		p.line(fmt.Sprintf("restorable with --time from %s to %s (%s ago)",
			continuous.FormatTime(w.From.Add(time.Millisecond)), continuous.FormatTime(w.Until),
			time.Since(w.Until).Round(time.Second)))
	}
	for _, s := range all {
		if s.Error != "" {
			p.line(p.bad(s.Snapshot + " cannot be read: " + s.Error))
		}
	}
}

func (a app) backupShowCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "show [SNAPSHOT]", Short: "Show the details of a snapshot", Args: cobra.MaximumNArgs(1),
		Long: "Show the details of a snapshot, by default the newest.\n\n" + recordsHelp,
	}
	f := newBackupFlags(cmd)
	cmd.RunE = a.withBucket(f, func(ctx context.Context, r backupRun) error {
		m, err := r.Find(ctx, r.snapshot)
		if err != nil {
			return err
		}
		if r.snapshot == "" {
			r.NoteTail(ctx)
		}
		s := catalog.Describe(m)
		return a.printResult(f.output, s, func(p printer) {
			p.facts([][2]string{
				{"snapshot", s.Snapshot},
				{"cluster", s.Cluster},
				{"cut", s.Cut.Format(time.RFC3339)},
				{"duration", m.Completed.Sub(m.Cut).Round(time.Millisecond).String()},
				{"partitions", fmt.Sprint(s.Partitions)},
				{"records", fmt.Sprint(countQualifier(s.Count), s.Records)},
				{"size", progress.Size(s.Bytes)},
				{"uploaded", progress.Size(s.Uploaded)},
				{"packs", fmt.Sprintf("%d, %s", s.Packs, progress.Size(s.PackBytes))},
				{"parent", cmp.Or(s.Parent, "none")},
				{"encryption", describeEncryption(r.Bucket, m)},
			})
		})
	})
	return cmd
}

func describeEncryption(b *backup.Bucket, m *backup.Manifest) string {
	switch {
	case m.Key == "":
		return "none"
	case !b.Key.Has(m.Key):
		return "key " + m.Key + ", which is not in this environment's KAI_BACKUP_KEY"
	case b.Signed(m):
		return "key " + m.Key + ", manifest signed"
	}
	return "key " + m.Key + ", manifest not signed"
}
