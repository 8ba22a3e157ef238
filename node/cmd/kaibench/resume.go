package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/dustin/go-humanize"
)

// resumePlan is what "kaibench resume" was asked to do.
type resumePlan struct {
	scalePlan
	server string // path of versitygw
	delay  time.Duration
}

// resumeCommand is "kaibench resume".
func resumeCommand(ctx context.Context, args []string, out, note io.Writer) error {
	p, err := parseResume(args, note)
	if err != nil {
		return err
	}
	conditions := fmt.Sprintf("%s\nThe S3 server is %v away.", p.confine(), p.delay)
	command := shellJoin(append([]string{"kaibench", "resume"}, args...))
	_, _ = fmt.Fprintf(out, "%s\n%s\n%s\n", command, machine(p.dir), conditions)
	failures := repeat(ctx, p.rounds, out, func(table *scaleTable) error { return p.runSizes(ctx, table, out, note) })
	_, _ = fmt.Fprintf(out, "\n%s\n", conditions)
	return failures
}

// runSizes measures one round.
func (p resumePlan) runSizes(ctx context.Context, table *scaleTable, out, note io.Writer) (failures error) {
	for _, count := range p.sizes {
		for build, binary := range p.binaries {
			if binary == "" || ctx.Err() != nil {
				continue
			}
			switch err := p.measure(ctx, table.column(build, note), count); {
			case err != nil && build == earlierBuild: // its failures are a result, not a fault of the run
				_, _ = fmt.Fprintf(out, "the earlier build, %s: %v\n", sizeName(count), err)
			case err != nil:
				failures = errors.Join(failures, fmt.Errorf("%s: %w", sizeName(count), err))
			}
		}
	}
	return failures
}

// parseFlags adds the flags of all benchmarks with a bucket to fs, and parses args. The caller defines -rounds and
// -duration, whose defaults differ.
func (p *resumePlan) parseFlags(fs *flag.FlagSet, args []string, note io.Writer) (err error) {
	fs.StringVar(&p.binaries[thisBuild], "kai", "bin/kai", "path of the kai binary")
	fs.StringVar(&p.binaries[earlierBuild], "earlier", "", "path of another build to compare with")
	fs.StringVar(&p.server, "server", "bin/versitygw", "path of the S3 server, which make servers builds")
	fs.DurationVar(&p.delay, "delay", 30*time.Millisecond, "time to add to each round trip to the S3 server")
	memory := fs.String("memory", "1GiB", "limit of each node's cgroup (needs root); 0 for none")
	fs.StringVar(&p.dir, "dir", os.TempDir(), "directory for temporary data, on the disk to measure")
	fs.Func("env", "a `NAME=value` setting for each node; may be repeated", func(s string) error {
		p.env = append(p.env, s)
		return nil
	})
	fs.BoolVar(&p.keep, "keep", false, "keep the nodes' logs and the bucket")
	if err := parse(fs, args, note); err != nil {
		return err
	}
	if p.memory, err = humanize.ParseBytes(*memory); err != nil {
		return usagef("-memory %q: must be a size such as 512MiB, or 0", *memory)
	}
	switch {
	case p.rounds < 1:
		return usagef("-rounds %d: must be positive", p.rounds)
	case p.window <= 0:
		return usagef("-duration %v: must be positive", p.window)
	}
	return nil
}

func parseResume(args []string, note io.Writer) (p resumePlan, err error) {
	fs := flag.NewFlagSet("kaibench resume", flag.ContinueOnError)
	sizes := fs.String("records", "500000,5000000", "numbers of 100-byte records, ascending; each gets a new bucket")
	fs.IntVar(&p.rounds, "rounds", 3, roundsUsage)
	fs.DurationVar(&p.window, "duration", 15*time.Second, "time under load before SIGTERM")
	fs.IntVar(&p.nodes, "nodes", scaleNodes, "number of nodes, 1 or 3")
	fs.Float64Var(&p.rate, "rate", 0, "gets a second during the load; 0 for as many as possible")
	if err := p.parseFlags(fs, args, note); err != nil {
		return p, err
	}
	switch {
	case p.delay < 0 || p.delay > time.Second:
		return p, usagef("-delay %v: must be from 0 to 1s", p.delay)
	case p.nodes != 1 && p.nodes != scaleNodes:
		return p, usagef("-nodes %d: must be 1 or 3", p.nodes)
	case p.rate < 0:
		return p, usagef("-rate %v: must not be negative", p.rate)
	}
	p.sizes, err = parseSizes(*sizes)
	return p, err
}
