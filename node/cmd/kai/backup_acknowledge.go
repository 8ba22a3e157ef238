package main

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"kai/node/internal/bucket/generation"
	"kai/node/internal/lifecycle/recovery"
)

func (a app) backupAcknowledgeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "acknowledge",
		Short: "Acknowledge the possible loss of an unattended recovery",
		Long: `After a recovery by KAI_AUTO_RECOVER, the nodes report the interval whose writes may be
lost: in their logs, in a metric and in kai doctor. This command prints those intervals
and ends the reports. It restores nothing.

Until then, old nodes keep superseded/ in their data directories, which may hold the lost
writes. Run kai export --from on those first: afterwards, nodes may delete them.

It needs KAI_CLUSTER and write access to the bucket, where the acknowledgement is
stored. Nodes notice it within 30 seconds.`,
		Example: "  kai backup acknowledge",
		Args:    cobra.NoArgs,
	}
	f := newBackupFlags(cmd)
	cmd.RunE = a.withBucket(f, func(ctx context.Context, r backupRun) error {
		name := r.config.Cluster
		if last, err := generation.LastNumber(ctx, r.Bucket, name); err != nil {
			return err
		} else if last == 0 {
			return fmt.Errorf("cluster %q is not registered in the bucket: use its nodes' KAI_CLUSTER and "+
				"KAI_BACKUP_URL", name)
		}
		losses, err := recovery.Acknowledge(ctx, r.Bucket, name)
		if err != nil {
			return err
		}
		return a.printResult(f.output, map[string]any{"acknowledged": losses}, func(p printer) {
			for _, l := range losses {
				p.line(fmt.Sprintf("acknowledged: generation %d may have lost writes from %s to %s",
					l.Generation, l.From.Format(time.RFC3339), l.To.Format(time.RFC3339)))
			}
			if len(losses) == 0 {
				p.line("no unattended recovery is waiting to be acknowledged")
			}
		})
	})
	return cmd
}
