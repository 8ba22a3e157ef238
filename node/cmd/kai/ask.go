package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"kai/node/console"
	"kai/node/internal/base/oneline"
	"kai/node/internal/cli/adminclient"
)

const adminUsage = "host:port or https:// URL of a node's admin port"

// ask holds the flags of the commands that ask a node.
type ask struct {
	admin   string
	timeout time.Duration
	// targetsNode, if not nil, reports whether the command is about the very node at --admin, and not its cluster.
	targetsNode func() bool
}

// newAsk adds the flags to cmd. By the time that its RunE is called, admin holds at most one address.
func (a app) newAsk(cmd *cobra.Command, timeout time.Duration) *ask {
	useSettingsFile(cmd)
	q := &ask{}
	cmd.Flags().StringVar(&q.admin, "admin", "",
		adminUsage+", or several with commas (default: KAI_ADMIN_LISTEN)")
	durationFlag(cmd, &q.timeout, "timeout", timeout, "maximum time to wait for a response")
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error { return a.chooseAdmin(cmd.Context(), q) }
	return q
}

// newNodeAsk is newAsk for a command that is about the node at --admin, for which no other node can stand in.
func (a app) newNodeAsk(cmd *cobra.Command, timeout time.Duration) *ask {
	q := a.newAsk(cmd, timeout)
	q.targetsNode = func() bool { return true }
	cmd.Flags().Lookup("admin").Usage = adminUsage + " (default: KAI_ADMIN_LISTEN)"
	return q
}

// client returns a client for the node of the environment, unless --admin names one. The credentials come from the
// environment. keepAlive reuses connections.
func (a app) client(q *ask, keepAlive bool) (console.Client, error) {
	client, err := adminclient.New(q.admin, a.environ, keepAlive)
	if err != nil {
		return client, failed{exitUsage, err}
	}
	return client, nil
}

// withClient returns a cobra RunE function that calls run with the client of q.
func (a app) withClient(q *ask, run func(context.Context, console.Client) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, _ []string) error {
		client, err := a.client(q, false)
		if err != nil {
			return err
		}
		return run(cmd.Context(), client)
	}
}

// within makes one request with a timeout.
func within[T any](ctx context.Context, timeout time.Duration, request func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return request(ctx)
}

// askAndPrint sends one request to a node, and prints the reply as JSON or with show.
func askAndPrint[T any](
	ctx context.Context, a app, q *ask, o *output, show func(printer, T),
	get func(context.Context, console.Client) (T, error),
) error {
	client, err := a.client(q, false)
	if err != nil {
		return err
	}
	a.showVerdict(ctx, client, q, o)
	result, err := within(ctx, q.timeout, func(ctx context.Context) (T, error) { return get(ctx, client) })
	if err != nil {
		return unanswered(err)
	}
	return a.printResult(o, result, func(p printer) { show(p.named(askNames(ctx, client, q.timeout)), result) })
}

// unanswered gives an error of a client its exit code and, if there was no answer, what to do.
func unanswered(err error) error {
	if errors.Is(err, console.ErrUnreachable) && notHTTP(err) {
		return failed{exitNotReady, fmt.Errorf("%w; the port accepted the connection but sent no HTTP response: check "+
			"that it is the admin port (KAI_ADMIN_LISTEN, by default 11214) and not the client port, and that the "+
			"node is running", err)}
	}
	if errors.Is(err, console.ErrUnreachable) {
		return failed{exitNotReady, fmt.Errorf("%w; check that the node is running, or set its address with KAI_ADMIN_LISTEN or --admin", err)}
	}
	return failed{exitFailure, err}
}

// notHTTP reports whether a request failed as it does on a node's other ports.
func notHTTP(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) ||
		strings.Contains(err.Error(), "malformed HTTP") // net/http has no type for it
}

func (a app) healthcheckCommand() *cobra.Command {
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "healthcheck",
		Short: "Check whether a node is ready for traffic",
		Long: `Query the node's /readyz. If the node is ready, print nothing. Otherwise print the
reasons and exit with 3. Use it as a container's HEALTHCHECK, or to wait in a script.`,
		Example: `  kai healthcheck && echo ready
  kai healthcheck --wait 1m
  kai healthcheck --admin 10.0.0.5:11214`,
		Args: cobra.NoArgs,
	}
	q := a.newNodeAsk(cmd, 2*time.Second)
	durationFlag(cmd, &wait, "wait", 0, "retry for up to this long until the node is ready")
	cmd.RunE = a.withClient(q, func(ctx context.Context, client console.Client) error {
		waiting, cancel := context.WithTimeout(ctx, wait)
		defer cancel()
		for {
			err := isReady(ctx, client, q.timeout)
			if err == nil {
				return nil
			}
			select {
			case <-waiting.Done():
				if errors.Is(err, errNotReady) {
					a.showVerdict(ctx, client, q, new(output))
				}
				return err
			case <-time.After(200 * time.Millisecond):
			}
		}
	})
	return cmd
}

var errNotReady = errors.New("not ready")

// isReady makes one readiness request.
func isReady(ctx context.Context, client console.Client, timeout time.Duration) error {
	r, err := within(ctx, timeout, client.Ready)
	if err != nil {
		return unanswered(err)
	}
	if !r.Ready {
		return failed{exitNotReady, fmt.Errorf("%w: %s", errNotReady, strings.Join(r.Reasons, "; "))}
	}
	return nil
}

func printJSON(w io.Writer, v any) error {
	e := json.NewEncoder(oneline.JSONWriter{To: w})
	e.SetIndent("", "  ")
	if err := e.Encode(v); err != nil {
		return failed{exitFailure, err}
	}
	return nil
}
