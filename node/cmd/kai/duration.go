package main

import (
	"fmt"
	"time"

	"kai/node/internal/base/amount"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// durationFlag adds a duration flag that accepts what settings accept, such as 1d.
func durationFlag(cmd *cobra.Command, target *time.Duration, name string, value time.Duration, usage string) {
	cmd.Flags().DurationVar(target, name, value, usage)
	flag := cmd.Flags().Lookup(name)
	flag.Value = durationValue{flag.Value}
	if value == 0 {
		flag.DefValue = "0" // pflag omits only this spelling from the help of a custom type
	}
}

type durationValue struct{ pflag.Value }

func (v durationValue) Set(text string) error {
	d, err := amount.ParseDuration(text)
	if err != nil {
		return fmt.Errorf("the value %w", err)
	}
	return v.Value.Set(d.String())
}
