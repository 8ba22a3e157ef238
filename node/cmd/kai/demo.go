package main

import (
	"context"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"kai/node/internal/cli/demo"
)

func (a app) demoCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Run a temporary three-node cluster with sample traffic",
		Long: `Start three nodes with a directory bucket and a light sample load, and print the
console's address and commands to try. Ctrl-C stops the nodes and deletes their data.

The nodes listen on free ports of 127.0.0.1, without authentication, and ignore the
KAI_ and OTEL_ variables of your environment. A node that you kill is restarted.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			program, err := os.Executable()
			if err == nil {
				err = demo.Run(cmd.Context(), demo.Options{
					Node: []string{program, "demo", "node"}, Program: os.Args[0], Environ: a.environ, Out: a.stdout,
				})
			}
			if err != nil {
				return failed{exitFailure, fmt.Errorf("demo: %w", err)}
			}
			return nil
		},
	}
	cmd.AddCommand(&cobra.Command{
		Use: "node", Short: "Run one node of kai demo", Hidden: true, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := a.config()
			if err != nil {
				return err
			}
			run := func(ctx context.Context) error { return a.runNode(ctx, c, nil, false) }
			if err := demo.RunNode(cmd.Context(), a.stdin, run); err != nil {
				return failed{exitFailure, err}
			}
			return nil
		},
	})
	return cmd
}
