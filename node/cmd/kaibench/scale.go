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
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"kai/node/internal/test/cgroup"
)

// scalePlan is what "kaibench scale" was asked to do.
type scalePlan struct {
	nodes         int     // 0 for scaleNodes
	rate          float64 // of the gets during a resume; 0 for as many as possible
	dir           string
	binaries      [3]string     // by column; empty for a build that is left out
	redis         string        // path of redis-server
	suites        []string      // in the order in which they run
	sizes         []int         // numbers of 100-byte records, ascending
	fraction      float64       // of the large-value loads
	memory        uint64        // of each node; 0 for no limit
	smallMemory   uint64        // the same for smallBuild
	confined      bool          // cgroups enforce memory
	env           []string      // extra settings of each node
	skip          []string      // phases
	rounds        int           // runs of the whole plan
	window        time.Duration // of a throughput measurement
	moveLimit     time.Duration
	snapshotFirst bool
	keep          bool
}

// suites each run with one build, on new clusters.
var suites = map[string]func(scalePlan, context.Context, reporter) error{
	"values": func(p scalePlan, ctx context.Context, report reporter) error {
		return p.onCluster(ctx, report, (*scaleRun).values)
	},
	"moves": func(p scalePlan, ctx context.Context, report reporter) error {
		return p.onCluster(ctx, report, (*scaleRun).moves)
	},
	"records": scalePlan.smallRecords,
}

var optionalPhases = []string{
	"100kB", "1MB", "idle", "lookups", "mixed", "snapshot", "join", "drain", "resume", "redis", "copy",
}

// scaleCommand is "kaibench scale".
func scaleCommand(ctx context.Context, args []string, out, note io.Writer) error {
	p, err := parseScale(args, note)
	if err != nil {
		return err
	}
	memory := p.confine()
	fmt.Fprintf(out, "%s\n%s\n%s\n", shellJoin(append([]string{"kaibench", "scale"}, args...)), machine(p.dir), memory)
	failures := repeat(ctx, p.rounds, out, func(table *scaleTable) error { return p.runSuites(ctx, table, out, note) })
	fmt.Fprintf(out, "\n%s\n", memory)
	return failures
}

// runSuites measures one round.
func (p scalePlan) runSuites(ctx context.Context, table *scaleTable, out, note io.Writer) (failures error) {
	if slices.Contains(p.suites, "records") {
		failures = p.references(ctx, table.column(reference, note), out)
	}
	for _, name := range p.suites {
		for build, binary := range p.binaries {
			if binary == "" || ctx.Err() != nil || build == smallBuild && name != "records" {
				continue
			}
			switch err := suites[name](p, ctx, table.column(build, note)); {
			case err != nil && build == earlierBuild: // its failures are a result, not a fault of the run
				fmt.Fprintf(out, "the earlier build, suite %s: %v\n", name, err)
			case err != nil:
				failures = errors.Join(failures, fmt.Errorf("suite %s: %w", name, err))
			}
		}
	}
	return failures
}

func parseScale(args []string, note io.Writer) (p scalePlan, err error) {
	fs := flag.NewFlagSet("kaibench scale", flag.ContinueOnError)
	kai := fs.String("kai", "bin/kai", "path of the kai binary")
	earlier := fs.String("earlier", "", "path of another build to compare with")
	builds := fs.String("builds", "this,earlier,small",
		"builds to measure: this is -kai, earlier is -earlier if set, and small is -kai in -small-memory")
	names := fs.String("suites", "records", "records: all phases with 100-byte values; "+
		"values: loads of 10 kB, 100 kB and 1 MB; moves: join and drain with 10 kB values")
	skip := fs.String("skip", "", "phases to leave out: "+strings.Join(optionalPhases, ","))
	sizes := fs.String("records", "500000,5000000", "numbers of 100-byte records, ascending; each gets a new cluster")
	memory := fs.String("memory", "512MiB", "limit of each node's cgroup (needs root); 0 for none")
	smallMemory := fs.String("small-memory", "256MiB", "the same for the build small, which runs only the suite records")
	fs.StringVar(&p.redis, "redis", "redis-server", "path of the Redis server")
	fs.StringVar(&p.dir, "dir", os.TempDir(), "directory for temporary data, on the disk to measure")
	fs.Float64Var(&p.fraction, "fraction", 1, "fraction of the large-value loads, which are 0.5, 0.8 and 0.8 GB")
	fs.Func("env", "a `NAME=value` setting for each node; may be repeated", func(s string) error {
		p.env = append(p.env, s)
		return nil
	})
	fs.IntVar(&p.rounds, "rounds", 3, roundsUsage)
	fs.DurationVar(&p.window, "duration", 8*time.Second, "time of each throughput measurement")
	fs.DurationVar(&p.moveLimit, "move-limit", 3*time.Minute, "longest time for which a join or drain is observed")
	fs.BoolVar(&p.snapshotFirst, "snapshot-first", false,
		"take the snapshots of 100-byte records before the moves, which then load from the bucket")
	fs.BoolVar(&p.keep, "keep", false, "keep the nodes' logs and data")
	if err := parse(fs, args, note); err != nil {
		return p, err
	}
	p.suites, p.skip = strings.Split(*names, ","), strings.FieldsFunc(*skip, func(r rune) bool { return r == ',' })
	if p.memory, err = humanize.ParseBytes(*memory); err != nil {
		return p, usagef("-memory %q: must be a size such as 512MiB, or 0", *memory)
	}
	if p.smallMemory, err = humanize.ParseBytes(*smallMemory); err != nil || p.smallMemory == 0 {
		return p, usagef("-small-memory %q: must be a size such as 256MiB", *smallMemory)
	}
	if p.sizes, err = parseSizes(*sizes); err != nil {
		return p, err
	}
	for build := range strings.SplitSeq(*builds, ",") {
		switch build {
		case "this":
			p.binaries[thisBuild] = *kai
		case "earlier":
			p.binaries[earlierBuild] = *earlier
		case "small":
			p.binaries[smallBuild] = *kai
		default:
			return p, usagef("-builds %q: must be among this,earlier,small", build)
		}
	}
	return p, p.check()
}

// parseSizes parses the value of -records.
func parseSizes(text string) (sizes []int, err error) {
	for size := range strings.SplitSeq(text, ",") {
		n, err := strconv.Atoi(size)
		if err != nil || n < 1000 || n > maxKeys || len(sizes) > 0 && n <= sizes[len(sizes)-1] {
			return nil, usagef("-records %q: must be ascending numbers from 1000 to %d", text, maxKeys)
		}
		sizes = append(sizes, n)
	}
	return sizes, nil
}

func (p scalePlan) check() error {
	for _, name := range p.suites {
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
	case p.binaries == [3]string{}:
		return usagef("-builds leaves nothing to measure; set -earlier or add this")
	case !(p.fraction >= 0.01 && p.fraction <= 20):
		return usagef("-fraction %v: must be from 0.01 to 20", p.fraction)
	case p.rounds < 1:
		return usagef("-rounds %d: must be positive", p.rounds)
	case p.window <= 0 || p.moveLimit <= 0:
		return usagef("-duration and -move-limit must be positive")
	}
	return nil
}

func (p scalePlan) wants(phase string) bool { return !slices.Contains(p.skip, phase) }

// confine finds out whether cgroups can limit the nodes' memory, and returns a sentence that says what limits it.
func (p *scalePlan) confine() string {
	if p.memory == 0 {
		return "The nodes have no memory limit."
	}
	group, err := cgroup.LimitMemory(fmt.Sprint("kaibench-", os.Getpid()), p.memory)
	if err == nil {
		err = group.Remove()
	}
	if p.confined = err == nil; p.confined {
		limit := humanize.IBytes(p.memory)
		if p.binaries[smallBuild] != "" {
			limit += ", or of " + humanize.IBytes(p.smallMemory) + " in the column small"
		}
		return "Each node runs in a cgroup of " + limit + "."
	}
	return fmt.Sprintf("WARNING: cgroups are unavailable (%v); they need root and a memory controller.\n"+
		"The nodes run with KAI_MEMORY_LIMIT=%s, but their page cache is unlimited, so times and rates are too good.",
		err, humanize.IBytes(p.memory))
}

// onCluster runs phases on a new cluster of the reporter's build.
func (p scalePlan) onCluster(
	ctx context.Context, report reporter, phases func(*scaleRun, context.Context) error,
) error {
	if report.build == smallBuild {
		p.memory = p.smallMemory
	}
	c, err := startScaleCluster(ctx, p, p.binaries[report.build])
	defer c.close()
	r := &scaleRun{scalePlan: p, cluster: c, reporter: report}
	if err == nil {
		err = errors.Join(phases(r, ctx), c.alive())
	}
	if err == nil && r.failed > 0 {
		err = fmt.Errorf("%d requests failed", r.failed)
	}
	if p.keep {
		report.notef("logs and data are in %s", c.dir)
	}
	return err
}
