package main

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"kai/backup"
)

// shownKey is a key's use, and whether the bucket can do without it.
type shownKey struct {
	backup.KeyUse
	Removable bool `json:"removable"`
	verdict   string
}

func (a app) backupKeysCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "keys", Short: "Show which encryption keys the bucket still needs", Args: cobra.NoArgs,
		Long: `List the keys of KAI_BACKUP_KEY, and any others that the bucket uses, with what is
encrypted under each. After a rotation, remove an old key once it is shown as unused.
Run this with the same KAI_BACKUP_KEY as the nodes.`,
		Example: "  kai backup keys -o json",
	}
	f := newBackupFlags(cmd)
	cmd.RunE = a.withBucket(f, func(ctx context.Context, r backupRun) error {
		task := r.Progress.Start("checking the log", "objects")
		uses, err := backup.KeyUsage(ctx, r.Bucket, task.Step)
		task.Finish()
		if err != nil {
			return err
		}
		keys := make([]shownKey, len(uses))
		for i, u := range uses {
			keys[i] = judgeKey(u, u.ID == r.Bucket.Key.ID())
		}
		return a.printResult(f.output, keys, func(p printer) { printKeys(p, keys) })
	})
	return cmd
}

func judgeKey(u backup.KeyUse, first bool) shownKey {
	k := shownKey{KeyUse: u}
	switch {
	case first:
		k.verdict = "first key: encrypts new backups"
	case !u.Configured:
		k.verdict = "needed, but not in KAI_BACKUP_KEY"
	case u.HasSnapshots() || u.LogObjects == nil || *u.LogObjects > 0:
		k.verdict = "needed until these are pruned"
	case u.Origin != "":
		k.verdict = "needed only to restore " + u.Origin + ", which this generation started from"
	default:
		k.verdict, k.Removable = "unused: can be removed", true
	}
	return k
}

func printKeys(p printer, keys []shownKey) {
	if len(keys) == 0 {
		p.line("KAI_BACKUP_KEY is not set, and no snapshot is encrypted")
		return
	}
	rows := [][]string{{"KEY", "SNAPSHOTS", "LOG OBJECTS", "LAST USED", "STATUS"}}
	for _, k := range keys {
		objects, last := "-", "-"
		if k.LogObjects != nil {
			objects = fmt.Sprint(*k.LogObjects)
		}
		if !k.Newest.IsZero() {
			last = k.Newest.UTC().Format(time.RFC3339)
		}
		rows = append(rows, []string{k.ID, fmt.Sprint(len(k.Snapshots)), objects, last, k.verdict})
	}
	p.table(rows)
}
