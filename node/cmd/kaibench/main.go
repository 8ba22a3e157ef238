// Command kaibench loads memcache servers over the text protocol and measures what they give.
//
//	kaibench run       one load against one system
//	kaibench compare   Kai, memcached, Redis and etcd, in one interleaved run
//	kaibench sessions  expiring sessions in Kai, Valkey and Kvrocks
//	kaibench scale     large values, many records, snapshots and rebalancing
//	kaibench resume    hibernation and resume, with a distant S3 server
//	kaibench life      what a wake, a restart, a move, a hibernation and a recovery cost for each gigabyte
//	kaibench faults    latency and errors while one of three nodes is sick, and the rate of quiet sets
//	kaibench zones     Kai, Redis and etcd across three zones, and Kai's bytes between zones
//	kaibench paths     the other protocols, hot keys, large values, import, export and restore
//
// It shares its machine with the servers it measures, so it is built to be cheap: whatever the
// generator burns is missing on the other side. A request is copied together from parts made once,
// a reply is compared where it lies in the read buffer, and the clock is read once a system call.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
)

// Exit codes.
const (
	exitOK     = 0
	exitFailed = 1 // the run failed, replies were wrong, or -check found a figure below its threshold
	exitUsage  = 2
)

const usage = `kaibench measures the throughput and latency of memcache servers.

Load running servers:
  kaibench run -target 127.0.0.1:11211 -preload            closed loop, 32 connections, 90% gets
  kaibench run -target a:11211,b:11211 -preload -depth 16  pipelined, across two servers
  kaibench run -target 127.0.0.1:11211 -rate 5000          open loop at a fixed rate

Start several systems and compare them in interleaved rounds:
  kaibench compare -kai bin/kai
  kaibench compare -systems memcached,kai-3-always,etcd-3
  kaibench compare -systems kai-3-always,kai-3-always-earlier -earlier old/kai -check

Measure a steady stream of expiring sessions on throttled volumes, beside Valkey and Kvrocks (Linux; needs root):
  kaibench sessions -kai bin/kai -earlier old/kai
  kaibench sessions -systems kai-3-always -memory 256 -tenfold

Measure loads, lookups, joins, drains and snapshots on three nodes, beside Redis and a file copy:
  kaibench scale -kai bin/kai -earlier old/kai             500,000 and 5 million records in 512 MiB
  kaibench scale -records 100000,1000000 -env KAI_CACHE_BYTES=16MiB
  kaibench scale -suites values,moves -memory 1GiB         large values

Measure a resume on empty nodes and a hibernation under load, with a delay before the S3 server:
  kaibench resume -kai bin/kai -earlier old/kai            500,000 and 5 million records, 30 ms
  kaibench resume -records 100000 -delay 100ms

Measure a large node's wake, restart, join, drain, hibernation and recovery:
  kaibench life -kai bin/kai -earlier old/kai              1 and 10 GB of values of 2,000 and 100 bytes
  kaibench life -data 1GB -values 2000

Measure latency and errors while one of three nodes is sick, and the rate of quiet sets:
  kaibench faults -kai bin/kai
  kaibench faults -systems kai-3-always -rows healthy,paused -delays 0 -quiet=false
  kaibench faults -rows none                               only the quiet sets

Measure Kai, Redis and etcd across three zones, healthy and with a sick zone (Linux; needs root):
  kaibench zones -kai bin/kai
  kaibench zones -systems kai-3-always -earlier old/kai    two builds of Kai

Measure the other protocols, hot keys, large values, import, export and restore, beside another build:
  kaibench paths -kai bin/kai -earlier old/kai
  kaibench paths -earlier old/kai -rows set,incr,cas -rounds 2

"kaibench COMMAND -h" lists a command's flags.
node/cmd/kaibench/METHOD.md says how each figure is measured.
Exit codes: 0 success, 1 failure (or a missed threshold with -check), 2 invalid usage.
`

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	code := command(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}

// command runs one subcommand and returns the exit code. Results go to out, progress and errors to
// note. It has stopped whatever it started when it returns, also when ctx ended.
func command(ctx context.Context, args []string, out, note io.Writer) int {
	if len(args) == 0 {
		fmt.Fprint(note, usage)
		return exitUsage
	}
	var err error
	switch args[0] {
	case "run":
		err = runCommand(ctx, args[1:], out, note)
	case "compare":
		err = compareCommand(ctx, args[1:], out, note)
	case "sessions":
		err = sessionsCommand(ctx, args[1:], out, note)
	case "scale":
		err = scaleCommand(ctx, args[1:], out, note)
	case "resume":
		err = resumeCommand(ctx, args[1:], out, note)
	case "life":
		err = lifeCommand(ctx, args[1:], out, note)
	case "faults":
		err = faultsCommand(ctx, args[1:], out, note)
	case "zones":
		err = zonesCommand(ctx, args[1:], out, note)
	case "paths":
		err = pathsCommand(ctx, args[1:], out, note)
	case "delay":
		err = delayCommand(ctx, args[1:], out, note)
	case "help", "-h", "-help", "--help":
		fmt.Fprint(out, usage)
	default:
		fmt.Fprintf(note, "kaibench: unknown subcommand %q\n\n%s", args[0], usage)
		return exitUsage
	}
	switch {
	case err == nil, errors.Is(err, flag.ErrHelp):
		return exitOK
	case errors.As(err, new(usageError)):
		fmt.Fprintln(note, "kaibench:", err)
		return exitUsage
	}
	fmt.Fprintln(note, "kaibench:", err)
	return exitFailed
}

// usageError is a fault in the flags.
type usageError struct{ error }

func usagef(format string, args ...any) error {
	return usageError{fmt.Errorf(format, args...)}
}

// parse parses flags; note gets the help text.
func parse(fs *flag.FlagSet, args []string, note io.Writer) error {
	fs.SetOutput(note)
	if err := fs.Parse(args); err != nil {
		if errors.Is(err, flag.ErrHelp) {
			return err
		}
		return usageError{err}
	}
	if fs.NArg() > 0 {
		return usagef("unexpected argument %q", fs.Arg(0))
	}
	return nil
}
