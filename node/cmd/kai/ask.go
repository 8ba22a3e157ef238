package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"kai/node/console"
	"kai/node/internal/cli/adminclient"
)

// ask holds the flags of the commands that ask a node.
type ask struct {
	admin   string
	timeout time.Duration
	// keepAlive reuses connections. It has no flag.
	keepAlive bool
}

func (q *ask) addTo(cmd *cobra.Command, timeout time.Duration) {
	cmd.Flags().StringVar(&q.admin, "admin", "",
		"host:port or https:// URL of the node's admin listener (default: KAI_ADMIN_LISTEN)")
	durationFlag(cmd, &q.timeout, "timeout", timeout, "maximum time to wait for a response")
}

// client asks the node of the environment, unless --admin names one. The credentials come from the environment.
func (a app) client(q ask) (console.Client, error) {
	client, err := adminclient.New(q.admin, a.environ, q.keepAlive)
	if err != nil {
		return client, failed{exitUsage, err}
	}
	return client, nil
}

// askAndPrint sends one request to a node, and prints the reply as JSON or with show.
func askAndPrint[T any](
	ctx context.Context, a app, q ask, o output, show func(printer, T),
	get func(context.Context, console.Client) (T, error),
) error {
	client, err := a.client(q)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, q.timeout)
	defer cancel()
	result, err := get(ctx, client)
	switch {
	case err != nil:
		return unanswered(err)
	case o.format == formatJSON:
		return printJSON(a.stdout, result)
	}
	show(a.printer(), result)
	return nil
}

// unanswered gives an error of a client its exit code and, if there was no answer, what to do.
func unanswered(err error) error {
	if errors.Is(err, console.ErrUnreachable) {
		return failed{exitNotReady, fmt.Errorf("%w; check that the node is running, or set its address with KAI_ADMIN_LISTEN or --admin", err)}
	}
	return failed{exitFailure, err}
}

func (a app) healthcheckCommand() *cobra.Command {
	var q ask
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
	q.addTo(cmd, 2*time.Second)
	durationFlag(cmd, &wait, "wait", 0, "retry for up to this long until the node is ready")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		client, err := a.client(q)
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), wait)
		defer cancel()
		for {
			err := isReady(cmd.Context(), client, q.timeout)
			if err == nil {
				return nil
			}
			select {
			case <-ctx.Done():
				return err
			case <-time.After(200 * time.Millisecond):
			}
		}
	}
	return cmd
}

// isReady asks once.
func isReady(ctx context.Context, client console.Client, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	r, err := client.Ready(ctx)
	if err != nil {
		return unanswered(err)
	}
	if !r.Ready {
		return failed{exitNotReady, fmt.Errorf("not ready: %s", strings.Join(r.Reasons, "; "))}
	}
	return nil
}

func printJSON(w io.Writer, v any) error {
	e := json.NewEncoder(w)
	e.SetIndent("", "  ")
	if err := e.Encode(v); err != nil {
		return failed{exitFailure, err}
	}
	return nil
}
