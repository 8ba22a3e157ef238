package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
)

// scalePlan is what "kaibench scale" was asked to do.
type scalePlan struct {
	dir       string
	records   int           // of 100 bytes
	fraction  float64       // of the large-value loads
	memory    uint64        // cgroup limit of each node; 0 for none
	env       []string      // extra settings of each node
	skip      []string      // phases
	window    time.Duration // of a throughput measurement
	moveLimit time.Duration
	keep      bool
}

// suites each run on a new cluster.
var suites = map[string]func(*scaleRun, context.Context) error{
	"values": (*scaleRun).values, "moves": (*scaleRun).moves, "records": (*scaleRun).smallRecords,
}

var optionalPhases = []string{"100kB", "1MB", "mixed", "snapshot", "join", "drain"}

// scaleCommand is "kaibench scale".
func scaleCommand(ctx context.Context, args []string, out, note io.Writer) error {
	var p scalePlan
	fs := flag.NewFlagSet("kaibench scale", flag.ContinueOnError)
	kai := fs.String("kai", "bin/kai", "path of the kai binary")
	earlier := fs.String("earlier", "", "path of another build to compare with; it runs without -memory and -env")
	names := fs.String("suites", "values,moves,records", "values: loads of 10 kB, 100 kB and 1 MB; "+
		"moves: join and drain with 10 kB values; records: all phases with 100-byte values")
	skip := fs.String("skip", "", "phases to leave out: "+strings.Join(optionalPhases, ","))
	fs.StringVar(&p.dir, "dir", os.TempDir(), "directory for temporary data, on the disk to measure")
	fs.IntVar(&p.records, "records", 10_000_000, "number of 100-byte records")
	fs.Float64Var(&p.fraction, "fraction", 1, "fraction of the large-value loads, which are 0.5, 0.8 and 0.8 GB")
	fs.Func("memory", "run each node in a cgroup with this `limit`, such as 1GiB (needs root)", func(s string) (err error) {
		p.memory, err = humanize.ParseBytes(s)
		return err
	})
	fs.Func("env", "a `NAME=value` setting for each node; may be repeated", func(s string) error {
		p.env = append(p.env, s)
		return nil
	})
	fs.DurationVar(&p.window, "duration", 10*time.Second, "time of each throughput measurement")
	fs.DurationVar(&p.moveLimit, "move-limit", 30*time.Second, "longest time for which a join or drain is observed")
	fs.BoolVar(&p.keep, "keep", false, "keep the nodes' logs and data")
	if err := parse(fs, args, note); err != nil {
		return err
	}
	p.skip = strings.FieldsFunc(*skip, func(r rune) bool { return r == ',' })
	if err := p.check(strings.Split(*names, ",")); err != nil {
		return err
	}

	table := &scaleTable{}
	fmt.Fprintf(out, "%s\n%s\n", shellJoin(append([]string{"kaibench", "scale"}, args...)), machine(p.dir))
	var failures error
	for name := range strings.SplitSeq(*names, ",") {
		failures = errors.Join(failures, p.runSuite(ctx, name, *kai, table.column(thisBuild, note)))
		if *earlier != "" && ctx.Err() == nil {
			other := p
			other.memory, other.env = 0, nil
			if err := other.runSuite(ctx, name, *earlier, table.column(earlierBuild, note)); err != nil {
				fmt.Fprintln(note, "the earlier build:", err) // its failures are a result, not a fault of the run
			}
		}
		if ctx.Err() != nil {
			break
		}
	}
	table.print(out)
	return errors.Join(failures, ctx.Err())
}

func (p scalePlan) check(names []string) error {
	for _, name := range names {
		if suites[name] == nil {
			return usagef("-suites %q: must be among %s", name, strings.Join(slices.Sorted(maps.Keys(suites)), ","))
		}
	}
	for _, phase := range p.skip {
		if !slices.Contains(optionalPhases, phase) {
			return usagef("-skip %q: must be among %s", phase, strings.Join(optionalPhases, ","))
		}
	}
	switch {
	case p.records < 1000 || p.records > maxKeys:
		return usagef("-records %d: must be from 1000 to %d", p.records, maxKeys)
	case !(p.fraction >= 0.01 && p.fraction <= 20):
		return usagef("-fraction %v: must be from 0.01 to 20", p.fraction)
	case p.window <= 0 || p.moveLimit <= 0:
		return usagef("-duration and -move-limit must be positive")
	}
	return nil
}

func (p scalePlan) runSuite(ctx context.Context, name, binary string, report reporter) error {
	c, err := startScaleCluster(ctx, p, binary)
	defer c.close()
	r := &scaleRun{scalePlan: p, cluster: c, reporter: report}
	if err == nil {
		err = errors.Join(suites[name](r, ctx), c.alive())
	}
	if err == nil && r.failed > 0 {
		err = fmt.Errorf("%d requests failed", r.failed)
	}
	if p.keep {
		report.notef("logs and data are in %s", c.dir)
	}
	if err != nil {
		return fmt.Errorf("suite %s: %w", name, err)
	}
	return nil
}
