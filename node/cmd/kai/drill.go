package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"kai/node"
	"kai/node/console"
	"kai/node/internal/cli/adminclient"
	"kai/node/internal/cli/backupctl"
	"kai/node/internal/cli/datactl"
	"kai/node/internal/cli/progress"
)

func (a app) backupDrillCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "drill [SNAPSHOT]", Short: "Test a restore on a temporary node", Args: cobra.MaximumNArgs(1),
		Long: `Restore a snapshot, by default the newest, into a temporary node on loopback. Then
read every key over the memcache protocol, compare it with the bucket, and remove the
node. Keys that have expired may be absent. Unless a snapshot is named, the drill
includes the continuous backup up to its latest point.

A drill needs read access to the bucket and disk space for one copy of the data. It
does not contact the cluster. With write access it stores its result in the bucket,
where the nodes find it for kai status and their metrics. A drill that cannot start,
for lack of a snapshot, KAI_BACKUP_KEY or a writable --dir, stores nothing.

Exit codes: 0 all records match; 1 the restore failed or records differ; 2 invalid
usage.`,
		Example: "  kai backup drill --url 's3://my-bucket?region=eu-central-1' -o json",
	}
	f := newBackupFlags(cmd)
	f.addAllowUnauthenticated(cmd)
	dir := cmd.Flags().String("dir", "", "where to put the node's data (default: the system's temporary directory)")
	cmd.RunE = a.withBucket(f, func(ctx context.Context, r backupRun) error {
		result, err := r.Drill(ctx, backupctl.DrillOptions{Snapshot: r.snapshot, Dir: *dir, RunNode: a.runOnLoopback})
		r.RecordDrill(ctx, r.snapshot, result, err)
		if err != nil {
			return err
		}
		err = a.printResult(f.output, result, func(p printer) { printDrill(p, result) })
		if result.Different > 0 {
			return fmt.Errorf("snapshot %s: %s after the restore",
				result.Snapshot, number(int(result.Different), "key differs", "keys differ"))
		}
		return err
	})
	return cmd
}

// runOnLoopback runs a node on ports that the kernel assigns. It holds a decrypted copy of the data, so random
// credentials keep the machine's other users out.
func (a app) runOnLoopback(ctx context.Context, environ map[string]string, ready func(backupctl.Endpoints)) error {
	listeners, err := node.ListenLoopback()
	if err != nil {
		return err
	}
	defer listeners.Close()
	maps.Copy(environ, listeners.Environ())
	users, err := os.CreateTemp(filepath.Dir(environ["KAI_DATA_DIR"]), "kai-drill-users-")
	if err != nil {
		return err
	}
	defer os.Remove(users.Name())
	password := rand.Text()
	_, err = fmt.Fprintf(users, "drill:%s\n", password)
	if err = errors.Join(err, users.Close()); err != nil {
		return err
	}
	environ["KAI_AUTH_FILE"], environ["KAI_ADMIN_TOKEN"] = users.Name(), rand.Text()
	environ["KAI_CLUSTER_SECRET"] = newSecret() // the peer port serves records too
	config, err := node.Load(environ)
	if err != nil {
		return err
	}
	admin, err := adminclient.New("", environ, true)
	if err != nil {
		return err
	}
	endpoints := backupctl.Endpoints{
		Clients: datactl.Server{Addr: config.Listen.String(), Timeout: time.Minute, User: "drill", Password: password},
		Admin:   admin,
	}
	return a.run(ctx, config, node.Options{
		Logger: slog.New(slog.DiscardHandler), Version: a.version, Listeners: listeners,
		Ready: func() { ready(endpoints) },
	})
}

func printDrill(p printer, r backupctl.DrillResult) {
	p.facts([][2]string{
		{"snapshot", fmt.Sprintf("%s, cut %s", r.Snapshot, r.Cut.Format(time.RFC3339))},
		{"contents", fmt.Sprintf("%s (%d expired), %s", recordCount(r.Records), r.Expired, progress.Size(r.Bytes))},
		{"restored", fmt.Sprintf("%s in %.1f s (%.0f/s), %s downloaded",
			recordCount(r.Restored), r.RestoreSeconds, float64(r.Restored)/r.RestoreSeconds, progress.Size(r.Fetched))},
		{"compared", fmt.Sprintf("%s in %.1f s", recordCount(r.Compared), r.CompareSeconds)},
	})
	if r.Log != nil {
		p.line("the log was included, with " + pointLine(r.Log))
	}
	for _, key := range r.Keys {
		p.line(p.bad("differs: " + strconv.Quote(key)))
	}
	if r.Different == 0 {
		p.line(p.good("all records match"))
	}
}

// lastDrill is the line of kai status.
func (p printer) lastDrill(d console.Drill, now time.Time) string {
	ago := max(0, now.Sub(d.At)).Round(time.Second)
	if !d.OK {
		return fmt.Sprintf("%s %s ago: %s", p.bad("failed"), ago, d.Error)
	}
	return fmt.Sprintf("passed %s ago, %s of snapshot %s", ago, recordCount(d.Records), d.Snapshot)
}
