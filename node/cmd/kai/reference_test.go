package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"kai/node/internal/reference"
)

func TestCLIReference(t *testing.T) {
	var index, details strings.Builder
	var describe func(*cobra.Command)
	describe = func(cmd *cobra.Command) {
		path := cmd.CommandPath()
		fmt.Fprintf(&index, "| [`%s`](#%s) | %s |\n", path, strings.ReplaceAll(path, " ", "-"), cmd.Short)
		fmt.Fprintf(&details, "\n## %s\n\n```text\n%s\n", path, cmd.UseLine())
		if alias := cmd.LocalFlags().Lookup("json"); alias != nil {
			alias.Hidden = true // the introduction has it, and the credentials
		}
		long := strings.Replace(cmd.Long, dataHelp, "", 1)
		for _, part := range [][2]string{
			{"", long}, {"Examples:\n", cmd.Example}, {"Flags:\n", cmd.LocalFlags().FlagUsagesWrapped(120)},
		} {
			if part[1] != "" {
				fmt.Fprintf(&details, "\n%s%s\n", part[0], strings.TrimRight(part[1], "\n"))
			}
		}
		details.WriteString("```\n")
		for _, sub := range cmd.Commands() {
			if sub.IsAvailableCommand() {
				describe(sub)
			}
		}
	}
	describe(app{}.root())
	reference.Check(t, "../../../docs/reference/cli.md", "# Command line\n\n"+
		"Results go to stdout; progress and errors go to stderr. `NO_COLOR` turns colors off.\n"+
		"`kai completion SHELL` prints a completion script. `--json` is short for `-o json`.\n\n"+
		"Commands with `--server` use the client port.\n"+strings.TrimSpace(dataHelp)+"\n\n"+
		"| Command | Purpose |\n|---|---|\n"+index.String()+details.String())
}
