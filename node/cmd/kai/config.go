package main

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"kai/node"
	"kai/node/internal/base/secure"
	"kai/node/internal/host/config"
)

func (a app) configCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "config",
		Short: "Validate and show the effective settings",
		Long: `Show the value, source (default, env, file or derived) and meaning of every setting
for a node started in this environment. With the Debian package, the source env includes
/etc/kai/kai.env. Secrets are masked, and warnings go to stderr.
If a setting is invalid, list all variables, report the errors and exit with code 2.`,
		Example: `  kai config
  KAI_QUORUM=5:3:3 kai config -o json | jq '.[] | select(.source == "env")'`,
		Args: cobra.NoArgs,
	}
	useSettingsFile(cmd)
	o := newOutput(cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		c, err := a.config()
		if err != nil {
			if !o.isJSON() { // the error for an unknown variable refers to this list
				a.printer().settings([]string{"VARIABLE", "DEFAULT", "MEANING"},
					func(s config.Setting) []string { return []string{s.Name, orDash(s.Default), s.Meaning} }, node.Config{})
				a.printer().line("")
			}
			return err
		}
		if _, err := config.RestrictPeerPorts(c); err != nil {
			return failed{exitUsage, err}
		}
		suspect, err := credentialWarnings(c)
		if err != nil {
			return failed{exitUsage, fmt.Errorf("configuration: %w", err)}
		}
		defer func() { // after the table, where they stay visible
			for _, warning := range slices.Concat(c.Warnings(), suspect, otelWarnings(a.environ)) {
				_, _ = fmt.Fprintln(a.stderr, "warning:", warning)
			}
		}()
		return a.printResult(o, c.Settings(), func(p printer) {
			p.settings([]string{"VARIABLE", "VALUE", "SOURCE", "MEANING"},
				func(s config.Setting) []string { return []string{s.Name, orDash(s.Value), s.Source, s.Meaning} }, c)
		})
	}
	return cmd
}

// credentialWarnings returns what a node would log about its tokens and users.
func credentialWarnings(c node.Config) ([]config.Fault, error) {
	var files secure.Watcher
	clients, err := c.ClientSecurity(&files)
	if err != nil {
		return nil, err
	}
	credentials, err := c.Credentials(&files, clients.Users)
	if err != nil {
		return nil, err
	}
	return credentials.Warnings(), nil
}

// settings prints a row for each setting of c.
func (p printer) settings(titles []string, row func(config.Setting) []string, c node.Config) {
	rows := [][]string{titles}
	for _, s := range c.Settings() {
		rows = append(rows, row(s))
	}
	p.table(rows)
}
