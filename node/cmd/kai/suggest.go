package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
)

// suggestCommands makes cmd and the groups below it answer an unknown subcommand with the likely ones.
func suggestCommands(cmd *cobra.Command) {
	if !cmd.HasSubCommands() {
		return
	}
	cmd.Args, cmd.SuggestionsMinimumDistance = unknownCommand, 2
	cmd.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		if args := cmd.Flags().Args(); cmd.HasSubCommands() && len(args) > 0 {
			return unknownCommand(cmd, args) // the flag belongs to the command that was meant
		}
		return err
	})
	for _, sub := range cmd.Commands() {
		suggestCommands(sub)
	}
}

func unknownCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	likely := commandsNamed(cmd.Root(), args[0])
	for _, name := range cmd.SuggestionsFor(args[0]) {
		likely = append(likely, cmd.CommandPath()+" "+name)
	}
	hint := ""
	if len(likely) > 0 {
		hint = "\n\nDid you mean this?\n\t" + strings.Join(likely, "\n\t") + "\n"
	}
	return fmt.Errorf("unknown command %q for %q%s", args[0], cmd.CommandPath(), hint)
}

// commandsNamed finds commands in any group, such as kai backup restore for restore.
func commandsNamed(cmd *cobra.Command, name string) (paths []string) {
	for _, sub := range cmd.Commands() {
		if sub.Name() == name && sub.IsAvailableCommand() {
			paths = append(paths, sub.CommandPath())
		}
		paths = append(paths, commandsNamed(sub, name)...)
	}
	return paths
}
