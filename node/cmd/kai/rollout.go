package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/spf13/cobra"

	"kai/node/console"
	"kai/node/internal/base/amount"
	"kai/node/internal/cli/kube"
	"kai/node/internal/lifecycle"
)

const (
	podAdminPort     = "11214" // the chart does not let it change
	podStatusTimeout = 2 * time.Second
	// podSettledTimeout is longer, because the node asks all others.
	podSettledTimeout = 10 * time.Second
)

// rolloutCommand accepts --version because the chart of 0.7.0 passes it.
func (a app) rolloutCommand() *cobra.Command {
	var printVersion bool
	cmd := &cobra.Command{
		Use:   "rollout STATEFULSET TIMEOUT",
		Short: "Replace the outdated pods of a Kubernetes StatefulSet",
		Long: `Evict the outdated pods one at a time, each only while all others are available, and wait
until all are up to date. After TIMEOUT, exit with 3 and name what it was waiting for.
A ready pod is evicted only once the cluster has settled, as in "kai settled".
Broken pods are replaced first, whatever the state of the others.
The Helm chart runs the command in a Job after each upgrade and rollback.`,
		Example: "  kai rollout kai 30m",
		Args:    cobra.ExactArgs(2),
	}
	cmd.Flags().BoolVar(&printVersion, "version", false, "print the version first")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		timeout, err := amount.ParseDuration(args[1])
		if err != nil || timeout <= 0 {
			return fmt.Errorf("the timeout %q is not a duration above 0, such as 30m", args[1])
		}
		client, err := kube.InPod(a.environ, kube.AccountDir)
		if err != nil {
			return failed{exitUsage, err}
		}
		p := a.printer()
		if printVersion {
			p.line(a.versionLine())
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), timeout)
		defer cancel()
		admin := func(ip string) string { return net.JoinHostPort(ip, podAdminPort) }
		nodes := kube.Nodes{
			Idle:      func(ctx context.Context, ip string) bool { return a.isIdle(ctx, admin(ip)) },
			Unsettled: func(ctx context.Context, ip string) error { return whyUnsettled(ctx, admin(ip)) },
		}
		switch err := client.Rollout(ctx, args[0], nodes, p.line); {
		case cmd.Context().Err() == nil && errors.Is(err, kube.ErrUnfinished):
			return failed{exitNotReady, fmt.Errorf("after %s, %w: see the pod's log and events, "+
				"then repeat the upgrade or roll it back", timeout, err)}
		case err != nil:
			return failed{exitFailure, err}
		}
		return nil
	}
	return cmd
}

// isIdle reports whether the node at an admin address still waits to bootstrap or join a cluster, as it does with a
// bucket that it cannot read. Such a node neither votes nor serves. A node that loads a snapshot is resuming instead,
// and one that catches up reports its cluster's ID. A node that cannot be asked may be at work.
func (a app) isIdle(ctx context.Context, addr string) bool {
	client, err := a.client(&ask{admin: addr}, false)
	if err != nil {
		return false
	}
	status, err := within(ctx, podStatusTimeout, client.Status)
	return err == nil && status.Lifecycle.State == string(lifecycle.Joining) && status.Cluster.ID == ""
}

// whyUnsettled returns nil if the node at an admin address reports that its cluster has settled.
//
// The request uses no token and no TLS, because the rollout may be changing either. The route needs neither.
func whyUnsettled(ctx context.Context, addr string) error {
	s, err := within(ctx, podSettledTimeout, console.Client{Addr: addr}.Settled)
	switch {
	case errors.Is(err, errors.ErrUnsupported):
		return err
	case err != nil:
		return fmt.Errorf("%w; check that network policies let this Job reach the admin port", err)
	case s.Reason == console.UnsettledBucket:
		return kube.ErrBucket
	case !s.Settled:
		return fmt.Errorf("%s; run kai settled in that pod for details", s.Reason)
	}
	return nil
}
