package main

import (
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"kai/node/internal/cli/datactl"
	"kai/node/internal/cli/progress"
)

// dataFlags are the flags of the commands that use a node's memcache port.
type dataFlags struct {
	server  string
	timeout time.Duration
	base64  bool
}

const dataHelp = `

The exit code is 3 if the cluster cannot answer: it lacks a quorum, times out, or refuses
or closes the connection. A write may then have been applied or not.

To authenticate, set KAI_CLI_AUTH to USER:PASSWORD, or KAI_CLI_AUTH_FILE to a file with
that line. KAI_CLI_TLS_CA_FILE, KAI_CLI_TLS_NAME, KAI_CLI_TLS_CERT_FILE and
KAI_CLI_TLS_KEY_FILE configure TLS.`

func newDataFlags(cmd *cobra.Command, timeout time.Duration) *dataFlags {
	useSettingsFile(cmd)
	f := &dataFlags{}
	cmd.Flags().StringVar(&f.server, "server", "",
		"host:port, tls://host:port or unix:PATH of a node or balancer (default: KAI_LISTEN)")
	cmd.Long += dataHelp
	durationFlag(cmd, &f.timeout, "timeout", timeout, "maximum time to wait for a response")
	return f
}

// newKeyFlags returns the flags of a command whose first argument is a key.
func newKeyFlags(cmd *cobra.Command) *dataFlags {
	f := newDataFlags(cmd, 10*time.Second)
	cmd.Flags().BoolVar(&f.base64, "base64", false, "KEY is in base64")
	return f
}

// dataExit gives an error of package datactl its exit code.
func dataExit(err error) error {
	switch {
	case err == nil, errors.As(err, new(failed)):
		return err
	case errors.Is(err, datactl.ErrDenied):
		return failed{exitDenied, err}
	case errors.Is(err, datactl.ErrNotReady):
		return failed{exitNotReady, err}
	case errors.Is(err, datactl.ErrUnreachable):
		return failed{exitNotReady, fmt.Errorf("%w; check the address, and that the server is running", err)}
	case datactl.Unanswered(err):
		return failed{exitNotReady, err}
	}
	return failed{exitFailure, err}
}

// parseKey decodes and checks a key argument.
func parseKey(arg string, encoded bool) (key []byte, err error) {
	if key = []byte(arg); encoded {
		if key, err = base64.StdEncoding.DecodeString(arg); err != nil {
			return nil, fmt.Errorf("--base64: the key is not standard base64: %w", err)
		}
	}
	return key, datactl.CheckKey(key)
}

// withKey returns a cobra RunE function that checks the key argument and finds the server.
func (a app) withKey(
	f *dataFlags, run func(cmd *cobra.Command, s datactl.Server, key []byte, rest []string) error,
) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		key, err := parseKey(args[0], f.base64)
		if err != nil {
			return err
		}
		s, err := a.server(f)
		if err != nil {
			return err
		}
		return dataExit(run(cmd, s, key, args[1:]))
	}
}

func (a app) getCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "get KEY", Short: "Print the value of a key", Args: cobra.ExactArgs(1),
		Long: `Write the value to stdout, byte for byte. On a terminal, a newline follows, and a value
that is not printable text is quoted. With -o json, print the record with its flags and
expiry, as kai export does. Exit with 1 if the key has no value.`,
		Example: "  kai get greeting\n  kai get logo > logo.png",
	}
	f := newKeyFlags(cmd)
	out := newOutput(cmd)
	cmd.RunE = a.withKey(f, func(cmd *cobra.Command, s datactl.Server, key []byte, _ []string) error {
		if out.isJSON() {
			r, err := s.Get(cmd.Context(), key)
			if err != nil {
				return err
			}
			w := datactl.NewWriter(a.stdout)
			return errors.Join(w.Record(r), w.Flush())
		}
		value, err := s.Value(cmd.Context(), key)
		if err != nil {
			return err
		}
		if a.terminal {
			text := strings.TrimSuffix(string(value), "\n")
			if !printable(strings.NewReplacer("\r\n", "", "\n", "", "\t", "").Replace(text)) {
				text = strconv.Quote(string(value))
			}
			value = []byte(text + "\n")
		}
		_, err = a.stdout.Write(value)
		return err
	})
	return cmd
}

func printable(s string) bool {
	return utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return !strconv.IsGraphic(r) })
}

func (a app) setCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "set KEY [VALUE]", Short: "Store a value", Args: cobra.RangeArgs(1, 2),
		Long:    "Store VALUE, or stdin if it is omitted. Put -- before a key or value that starts with a dash.",
		Example: "  kai set greeting hello\n  kai set logo < logo.png\n  kai set session:17 '{}' --ttl 1h",
	}
	f := newKeyFlags(cmd)
	var r datactl.Record
	var ttl time.Duration
	cmd.Flags().Uint32Var(&r.Flags, "flags", 0, "client flags to store with the value")
	durationFlag(cmd, &ttl, "ttl", 0, "expire the value after this time")
	cmd.RunE = a.withKey(f, func(cmd *cobra.Command, s datactl.Server, key []byte, rest []string) (err error) {
		if r.Expires, err = datactl.Exptime(ttl); err != nil {
			return failed{exitUsage, fmt.Errorf("--ttl %w", err)}
		}
		if r.Key = key; len(rest) > 0 {
			r.Value = []byte(rest[0])
			return s.Set(cmd.Context(), r)
		}
		stdin, err := a.input(cmd.Context(), "give the value as an argument, or redirect a file to stdin")
		if err != nil {
			return err
		}
		if r.Value, err = io.ReadAll(io.LimitReader(stdin, datactl.MaxValue+1)); err != nil {
			return err
		}
		if len(r.Value) > datactl.MaxValue {
			return fmt.Errorf("the value exceeds %s, which no node accepts", progress.Size(datactl.MaxValue))
		}
		return s.Set(cmd.Context(), r)
	})
	return cmd
}

func (a app) keysCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "keys", Short: "List keys", Args: cobra.NoArgs,
		Long: `Print the cluster's keys, one per line and in no particular order. A key that is not
printable text, or that starts with a double quote, is quoted. Every key is scanned,
also with --prefix. Keys that are written or deleted meanwhile may be missing.
With -o json, each line is an object with "key" or "key_base64", as in kai export.`,
		Example: "  kai keys --prefix session: | wc -l",
	}
	f := newDataFlags(cmd, time.Minute)
	prefix := cmd.Flags().String("prefix", "", "list only keys that start with this text")
	cmd.Flags().BoolVar(&f.base64, "base64", false, "print every key in base64")
	o := newOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		s, err := a.server(f)
		if err != nil {
			return err
		}
		if s, err = s.Greet(cmd.Context()); err != nil {
			return dataExit(err)
		}
		out, count := datactl.NewWriter(a.stdout), int64(0)
		task := a.progressBeside(true).Start("listing", "keys")
		defer task.Finish()
		err = s.Keys(cmd.Context(), *prefix, func(key []byte) error {
			count++
			task.Count(count)
			if o.isJSON() {
				return out.Key(key, f.base64)
			}
			text := keyText(key)
			if f.base64 {
				text = base64.StdEncoding.EncodeToString(key)
			}
			_, err := fmt.Fprintln(out, text)
			return err
		})
		if err == nil && count == 0 {
			a.warnOfPattern(*prefix)
		}
		return dataExit(errors.Join(err, out.Flush()))
	}
	return cmd
}

// keyText returns a key as it is, or quoted if it is not printable or could be mistaken for a quoted one.
func keyText(key []byte) string {
	if text := string(key); printable(text) && text[0] != '"' {
		return text
	}
	return strconv.Quote(string(key))
}

// progressBeside returns a reporter that stays silent if it would draw between lines of data on a terminal.
func (a app) progressBeside(dataOnStdout bool) progress.Reporter {
	if dataOnStdout && a.terminal {
		return progress.Reporter{}
	}
	return progress.New(a.stderr)
}

func (a app) warnOfPattern(prefix string) {
	if prefix != "" {
		progress.New(a.stderr).Notef("no key starts with %q (--prefix is literal text, not a pattern)", prefix)
	}
}
