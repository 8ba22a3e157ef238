package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"go.opentelemetry.io/otel/attribute"

	"kai/node"
	"kai/node/internal/base/limits"
	"kai/node/internal/host/config"
	"kai/node/internal/wire/flight"
	"kai/telemetry"
)

// telemetryStop bounds how long telemetry may take to flush once the node has stopped.
const telemetryStop = 3 * time.Second

func (a app) nodeCommand() *cobra.Command {
	var hints bool
	cmd := &cobra.Command{
		Use:   "node",
		Short: "Run a node until SIGINT or SIGTERM (the default command)",
		Long: `Run a node until SIGINT, SIGTERM or SIGHUP. A second signal exits at once, without
draining or a final snapshot; acknowledged writes stay on disk. Logs go to stderr.
No signal reloads: the node reads changed certificate, token and user files by itself.
With hints and KAI_LOG_FORMAT=text on a terminal, a node without KAI_DISCOVERY or a
bucket logs only warnings and errors, unless you set KAI_LOG_LEVEL.

The node serves clients once its cluster is bootstrapped: at once if
KAI_BOOTSTRAP_EXPECT is 1, otherwise when that many nodes have found each other
through KAI_DISCOVERY. "kai healthcheck --wait 1m" waits for that.

With a bucket, a node whose stop should have hibernated and has not exits with 1.
So does one whose autoscaling group terminates it while the cluster needs its disk.
Keep its data directory, and start it again.

A single node also stops after KAI_IDLE_STOP without a client command. Client sockets
that systemd passes (LISTEN_FDS) take the place of KAI_LISTEN. In a service of
Type=notify, the node reports its start once it is ready or has run for two seconds.`,
		Example: `  # one node
  kai node

  # a three-node cluster: run this on each machine, with the same file from kai keygen
  KAI_LISTEN=:11211 KAI_PEER_LISTEN=:11212 KAI_GOSSIP_LISTEN=:11213 KAI_ADMIN_LISTEN=:11214 \
    KAI_CLUSTER_SECRET_FILE=cluster.secret \
    KAI_BOOTSTRAP_EXPECT=3 KAI_DISCOVERY=static:10.0.0.1:11213,10.0.0.2:11213,10.0.0.3:11213 kai node`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().BoolVar(&hints, "hints", a.terminal, "print example commands once the node is ready (default: on a terminal)")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		c, err := a.config()
		if err != nil {
			return err
		}
		sockets, err := passedSockets()
		if err != nil {
			return failed{exitUsage, err}
		}
		if a.environ["NOTIFY_SOCKET"] != "" {
			a.run = notifying(a.run)
		}
		// With KAI_HIBERNATE, a signal does not cancel a restart: only a running node can save what its disk holds.
		for cmd.Context().Err() == nil || err == nil || c.Hibernate {
			if err = a.runNode(cmd.Context(), c, sockets, hints); !errors.Is(err, node.ErrSuperseded) {
				return err
			}
		}
		return nil
	}
	return cmd
}

// runNode runs a node and telemetry around it. sockets are those that a supervisor has passed for clients.
func (a app) runNode(ctx context.Context, c node.Config, sockets []*os.File, hints bool) (err error) {
	var listeners node.Listeners
	var clientWaits func() bool
	if len(sockets) > 0 {
		clientWaits = func() bool { return slices.ContainsFunc(sockets, hasBacklog) }
		if listeners, c.Listen, err = listenOn(sockets); err != nil {
			return failed{exitFailure, err}
		}
	}
	signal.Ignore(syscall.SIGPIPE) // else the end of whatever reads the log (a pager, a shipper) ends the node at the next line
	logger := telemetry.NewLogger(a.logOutput(),
		telemetry.LogOptions{Text: c.LogFormat == config.LogText, Level: c.LogLevel})
	ready, stopping, stopped := func() {}, func() {}, func() {}
	if g := a.greeting(c); hints && g != nil {
		logger = slog.New(greetingHandler{logger.Handler(), g})
		ready, stopping, stopped = g.ready, g.busy, g.stopped
	} else if hints {
		ready = func() { _, _ = fmt.Fprint(a.stdout, howToTry(c, "")) }
	}
	for _, w := range otelWarnings(a.environ) {
		logger.Warn("check this setting", "variable", w.Variable, "value", w.Value, "problem", w.Problem, "fix", w.Fix)
	}
	var spans telemetry.Spans
	var queue telemetry.Queue
	shutdown := func(context.Context) error { return nil }
	following, unfollow := context.WithCancel(ctx)
	var followers sync.WaitGroup
	defer followers.Wait()
	defer unfollow()
	followers.Go(func() {
		<-following.Done()
		select {
		case s := <-a.stoppedBy:
			stopping()
			logger.Info("stopping after a signal", "signal", signalNames[s])
		default:
		}
	})
	identified := func(self node.Self) (err error) {
		if a.environ["GOMAXPROCS"] == "" {
			spare := limits.SpareProcs(c.Durability == config.DurabilityAlways, c.Discovery == "", self.SyncsAside)
			budget := limits.NewBudget(int64(c.MemoryLimit), limits.DeriveCache)
			followers.Go(func() { budget.RunProcs(following, spare) })
		}
		getenv, err := exportOTel(a.environ)
		if err != nil {
			return err
		}
		shutdown, err = telemetry.Start(ctx, telemetry.Options{
			IDs: flight.SpanIDs, Spans: &spans, Service: "kai", Version: a.version, Attributes: describe(self), Metrics: self.Metrics,
			Logger: logger, Getenv: getenv, Chosen: flight.Chosen, Queue: &queue, Tracer: "kai",
		})
		return err
	}
	err = a.run(ctx, c, node.Options{Logger: logger, Version: a.version, Ready: ready, Identified: identified,
		Traces: traceExport(a.environ, &queue), Hostname: a.environ["HOSTNAME"], Listeners: listeners,
		ClientWaits: clientWaits,
		Spans: func() (ended, exported, failed uint64) {
			return spans.Ended.Load(), spans.Exported.Load(), spans.Failed.Load()
		}})
	stop, cancel := context.WithTimeout(context.WithoutCancel(ctx), telemetryStop)
	defer cancel()
	if err := shutdown(stop); err != nil {
		logger.Warn("cannot export the last spans and metrics", "error", err) // the node has stopped all the same
	}
	if errors.As(err, new(*config.Error)) {
		return failed{exitUsage, err}
	}
	if err != nil && !errors.Is(err, node.ErrSuperseded) {
		return failed{exitFailure, err}
	}
	if err == nil {
		stopped()
	}
	return err
}

// describe says who a node is, by OpenTelemetry's names, as far as it is known.
func describe(self node.Self) (all []attribute.KeyValue) {
	for name, value := range map[string]string{
		"service.instance.id": self.ID, "kai.cluster": self.Cluster, "kai.zone": self.Zone, "kai.node.name": self.Name,
		"cloud.provider": self.Place.Cloud, "cloud.region": self.Place.Region(), "cloud.availability_zone": self.Place.Zone, "host.id": self.Place.Instance,
	} {
		if value != "" {
			all = append(all, attribute.String(name, value))
		}
	}
	return all
}
