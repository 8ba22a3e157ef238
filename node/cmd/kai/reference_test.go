package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"kai/node/internal/test/reference"
)

// commonFlags are described once, as "kai backup restore" or "kai get" has them. A command's section has only their
// names, unless they mean something else there.
var commonFlags = []string{"admin", "allow-unauthenticated", "output", "server", "url"}

func lookUpCommonFlags(t *testing.T) *pflag.FlagSet {
	common := pflag.NewFlagSet("common", pflag.ContinueOnError)
	for _, path := range [][]string{{"backup", "restore"}, {"get"}} {
		cmd, _, err := app{}.root().Find(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range commonFlags {
			if f := cmd.Flags().Lookup(name); f != nil && common.Lookup(name) == nil {
				common.AddFlag(f)
			}
		}
	}
	plainSwitches(common)
	return common
}

// hideCommonFlags hides those flags of cmd that the introduction describes, and returns their names.
func hideCommonFlags(cmd *cobra.Command, common *pflag.FlagSet) string {
	var names []string
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if c := common.Lookup(f.Name); c != nil && c.Usage == f.Usage && c.DefValue == f.DefValue {
			f.Hidden, names = true, append(names, "--"+f.Name)
		}
		f.Hidden = f.Hidden || f.Name == "json"
	})
	return strings.Join(names, ", ")
}

func TestCLIReference(t *testing.T) {
	common := lookUpCommonFlags(t)
	var index, details strings.Builder
	var describe func(*cobra.Command)
	describe = func(cmd *cobra.Command) {
		path := cmd.CommandPath()
		fmt.Fprintf(&index, "| [`%s`](#%s) | %s |\n", path, strings.ReplaceAll(path, " ", "-"), cmd.Short)
		fmt.Fprintf(&details, "\n## %s\n\n```text\n%s\n", path, cmd.UseLine())
		shared := hideCommonFlags(cmd, common)
		plainSwitches(cmd.LocalFlags())
		// The introduction has dataHelp, so its variables are not below a command's text.
		long := strings.NewReplacer(dataHelp, "", "the variables below", "the KAI_CLI_ variables").Replace(cmd.Long)
		for _, part := range [][2]string{
			{"", long}, {"Examples:\n", cmd.Example}, {"Flags:\n", cmd.LocalFlags().FlagUsagesWrapped(120)},
			{"Common flags: ", shared},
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
		"These flags are common to many commands:\n\n```text\n"+common.FlagUsagesWrapped(120)+"```\n\n"+
		"| Command | Purpose |\n|---|---|\n"+index.String()+details.String())
}
