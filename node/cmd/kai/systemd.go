package main

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"kai/node"
	"kai/node/internal/cli/systemd"
)

// startGrace is how long systemctl start waits for a node that is not ready. A port that is in use, or a directory that
// cannot be written, ends the node sooner. Waiting for peers and loading data can take hours, and are no failure.
const startGrace = 2 * time.Second

type runFunc = func(context.Context, node.Config, node.Options) error

// notifying makes run report to systemd that the service has started: when the node is ready, or has run for
// startGrace. An earlier exit, such as for an invalid setting, thus fails the start.
func notifying(run runFunc) runFunc {
	return func(ctx context.Context, c node.Config, o node.Options) error {
		started := sync.OnceFunc(func() {
			if _, err := daemon.SdNotify(false, daemon.SdNotifyReady); err != nil {
				o.Logger.Warn("cannot report the start to systemd, which may stop the node; check NOTIFY_SOCKET",
					"error", err)
			}
		})
		options := o
		options.Ready = func() {
			started()
			o.Ready()
		}
		defer time.AfterFunc(startGrace, started).Stop()
		err := run(ctx, c, options)
		if err == nil || errors.Is(err, node.ErrSuperseded) {
			started() // systemd takes any exit before the report for a failure
		}
		return err
	}
}

// logOutput returns stderr for log records and errors.
func (a app) logOutput() io.Writer {
	if a.journal {
		return systemd.Journal{To: a.stderr}
	}
	return a.stderr
}
