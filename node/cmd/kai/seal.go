package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"kai/node/internal/cli/backupctl"
)

const sealHelp = `Permanently end this generation of a cluster. The nodes stop accepting writes and
take a final snapshot. The snapshot is read back in full, and damaged data is uploaded
again. Only then is the seal written, and the nodes stop serving. If an earlier step
fails, they accept writes again.

Afterwards, stop the nodes. Empty nodes with the same KAI_CLUSTER and KAI_BACKUP_URL
bootstrap the next generation from that snapshot.

Use --lost if all nodes and their disks are lost. The next generation then starts from
SNAPSHOT, by default the newest with the continuous backup after it, and later writes
are lost. The command refuses if it finds the snapshot damaged, if the continuous backup
has a gap or extends a damaged partition (see --partial), or if any node responds through
the bucket within --wait. It does not read a large snapshot back, unless that is named
or suspect, or --partial or --lagging-copy is set. Old nodes that return later stop
serving when they see the seal.

Add --lagging-copy if the bucket is a replica in another region, which may lack any of
the recent objects. The next generation then starts from the newest point that is
complete, and the command reports it. Stop the replication first.`

func (a app) backupSealCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "seal [SNAPSHOT]", Short: "End a cluster with a final snapshot for its successor", Long: sealHelp,
		Args: cobra.MaximumNArgs(1),
		Example: `  kai backup seal --confirm kai
  kai backup seal --lost --confirm kai`,
	}
	f := newBackupFlags(cmd)
	f.ask = a.newAsk(cmd, 10*time.Second)
	f.addAllowUnauthenticated(cmd)
	confirm := cmd.Flags().String("confirm", "", "name of the cluster to end (KAI_CLUSTER)")
	lost := cmd.Flags().Bool("lost", false, "seal with an existing snapshot because all nodes are lost")
	partial := cmd.Flags().Bool("partial", false,
		"with --lost, give up the changes in a gap of the continuous backup, and the damaged records that it extends")
	lagging := cmd.Flags().Bool("lagging-copy", false,
		"with --lost, recover the newest complete point of a replicated bucket that lacks recent objects")
	undo := cmd.Flags().Bool("undo", false, "accept writes again after an interrupted seal")
	var wait time.Duration
	durationFlag(cmd, &wait, "wait", time.Hour,
		"maximum time to wait for the final snapshot; with --lost, for surviving nodes (90s unless set, 0 to skip)")
	seal := a.withBucket(f, func(ctx context.Context, r backupRun) (err error) {
		var result backupctl.SealResult
		if *lost {
			result, err = r.SealLost(ctx, backupctl.SealLostOptions{
				Cluster: r.config.Cluster, Confirm: *confirm, Snapshot: r.snapshot, Wait: wait, Partial: *partial,
				LaggingCopy: *lagging,
			})
		} else {
			a.showVerdict(ctx, r.Client(r.Admin), f.ask, f.output)
			result, err = r.Seal(ctx, backupctl.SealOptions{Confirm: *confirm, Wait: wait})
		}
		if err != nil {
			return err
		}
		return a.printResult(f.output, result, func(p printer) { printSeal(p, result) })
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case !*lost && len(args) > 0:
			return failed{exitUsage, errors.New("a snapshot can be named only with --lost; otherwise seal takes one")}
		case !*lost && *partial:
			return failed{exitUsage, errors.New("--partial applies only with --lost; otherwise seal loses nothing")}
		case *lagging && (!*lost || *partial || len(args) > 0):
			return failed{exitUsage, errors.New("--lagging-copy needs --lost, and chooses the point itself: " +
				"name no snapshot, and omit --partial")}
		case *undo:
			return a.unseal(cmd.Context(), f)
		case *lost && !cmd.Flags().Changed("wait"):
			wait = backupctl.DefaultLostWait
		}
		return seal(cmd, args)
	}
	return cmd
}

func printSeal(p printer, r backupctl.SealResult) {
	kind := "verified snapshot"
	if r.Unread {
		kind = "snapshot"
	}
	p.line(fmt.Sprintf("generation %d has ended with %s %s: %s, taken %s ago",
		r.Generation, kind, r.Snapshot, snapshotRecords(r.Count), time.Since(r.Cut).Round(time.Second)))
	if r.Unread {
		p.line("its packs are present, but were not read back; the new nodes check them as they load")
	}
	if r.Gap != "" {
		p.line(p.bad("some writes and deletions after that time are lost: " + r.Gap))
	}
	if r.Point != nil {
		p.line(fmt.Sprintf("it has every write acknowledged before %s, and none made after %s",
			r.Point.Complete.UTC().Format(time.RFC3339Nano), r.Point.Time.UTC().Format(time.RFC3339Nano)))
	}
	p.line("start empty nodes to bootstrap the next generation")
}

func (a app) unseal(ctx context.Context, f *backupFlags) error {
	ctl, err := a.backupController(f.ask)
	if err != nil {
		return err
	}
	result, err := ctl.Unseal(ctx)
	if err != nil {
		return backupExit(err)
	}
	return a.printResult(f.output, result, func(p printer) {
		p.line(number(result.Opened, "node accepts writes", "nodes accept writes"))
		if len(result.Down) > 0 {
			p.line(p.bad("repeat this command when these nodes are back: " + strings.Join(result.Down, ", ")))
		}
	})
}
