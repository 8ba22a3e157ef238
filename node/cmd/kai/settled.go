package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/time/rate"

	"kai/node/console"
	"kai/node/internal/base/oneline"
)

// The exit codes that only kai settled has.
const (
	exitUnsettled  = 5
	exitStarting   = 6
	exitCannotJoin = 7
)

func (a app) settledCommand() *cobra.Command {
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "settled",
		Short: "Check whether another node may be taken away",
		Long: `Query the node's /settledz. The cluster has settled when that node is ready, every
replica is on a sound node that is staying, no partition has to move, and the disks and
the backups can do without a node. In a rollout, wait for this on each new or restarted
node before you stop the next one.

Exit codes:
  0  settled
  1  no verdict, as from a node that is too old to give one
  3  the node is unreachable, or is not ready and may need an operator
  5  the node is ready, but the cluster has not settled
  6  the node is not ready while it loads, recovers or receives replicas
  7  the node's settings, such as its secret or bucket, keep it from joining its peers`,
		Example: `  kai settled --wait 1h
  kai settled --admin 10.0.0.5:11214 -o json`,
		Args: cobra.NoArgs,
	}
	q, out := a.newNodeAsk(cmd, 5*time.Second), newOutput(cmd)
	durationFlag(cmd, &wait, "wait", 0, "retry for up to this long until the cluster has settled")
	cmd.RunE = a.withClient(q, func(ctx context.Context, client console.Client) error {
		s, err := a.awaitSettled(ctx, client, q.timeout, wait)
		if err != nil {
			return unanswered(err)
		}
		if s.Settled || out.isJSON() {
			err = a.printResult(out, s, func(p printer) { p.line("settled") })
		}
		if err != nil || s.Settled {
			return err
		}
		return failed{unsettledCode(s.Reason), errors.New(describeUnsettled(s))}
	})
	return cmd
}

// awaitSettled returns the last answer. It reports on stderr what it is waiting for.
func (a app) awaitSettled(
	ctx context.Context, client console.Client, timeout, wait time.Duration,
) (console.Settlement, error) {
	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	progress := rate.Sometimes{Interval: 10 * time.Second}
	for {
		s, err := within(ctx, timeout, client.Settled)
		if s.Settled || err != nil && !errors.Is(err, console.ErrUnreachable) {
			return s, err
		}
		select {
		case <-waiting.Done():
			return s, err
		case <-time.After(500 * time.Millisecond):
		}
		situation := describeUnsettled(s)
		if err != nil {
			situation = err.Error()
		}
		progress.Do(func() { _, _ = fmt.Fprintln(a.stderr, "waiting:", situation) })
	}
}

func describeUnsettled(s console.Settlement) string {
	return oneline.Of(fmt.Sprintf("not settled (%s): %s", s.Reason, s.Message), 2000)
}

func unsettledCode(reason string) int {
	switch reason {
	case console.UnsettledNotReady, "":
		return exitNotReady
	case console.UnsettledCannotJoin:
		return exitCannotJoin
	case console.UnsettledLoading, console.UnsettledRecovering, console.UnsettledReceiving:
		return exitStarting
	}
	return exitUnsettled
}
