package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
)

// lifePlan is what "kaibench life" was asked to do.
type lifePlan struct {
	resumePlan
	data   []uint64 // bytes of the node's records, ascending
	values []int
}

// lifeCommand is "kaibench life".
func lifeCommand(ctx context.Context, args []string, out, note io.Writer) error {
	p, err := parseLife(args, note)
	if err != nil {
		return err
	}
	conditions := fmt.Sprintf("%s\nThe S3 server is %v away. One node holds the only replica; a second one joins "+
		"and drains.", p.confine(), p.delay)
	_, _ = fmt.Fprintf(out, "%s\n%s\n", shellJoin(append([]string{"kaibench", "life"}, args...)), machine(p.dir))
	failures := repeat(ctx, p.rounds, out, func(table *scaleTable) error { return p.runLives(ctx, table, out, note) })
	_, _ = fmt.Fprintf(out, "\n%s\n", conditions)
	return failures
}

// runLives measures one round.
func (p lifePlan) runLives(ctx context.Context, table *scaleTable, out, note io.Writer) (failures error) {
	rate, err := sequentialRate(p.dir, int(min(p.data[0], 1<<30)))
	if err != nil {
		return err
	}
	table.column(reference, note).record("the disk writes and syncs a file, s/GB", 1e9/rate)
	for _, value := range p.values {
		for _, data := range p.data {
			name := fmt.Sprintf("%s of %d-byte values", humanize.Bytes(data), value)
			for build, binary := range p.binaries {
				if binary == "" || ctx.Err() != nil {
					continue
				}
				l := &life{name: name, value: value, gigabytes: float64(data) / 1e9}
				switch err := l.run(ctx, p.resumePlan, table.column(build, note)); {
				case err != nil && build == earlierBuild: // its failures are a result, not a fault of the run
					_, _ = fmt.Fprintf(out, "the earlier build, %s: %v\n", name, err)
				case err != nil:
					failures = errors.Join(failures, fmt.Errorf("%s: %w", name, err))
				}
			}
		}
	}
	return failures
}

func parseLife(args []string, note io.Writer) (p lifePlan, err error) {
	fs := flag.NewFlagSet("kaibench life", flag.ContinueOnError)
	data := fs.String("data", "1GB,10GB", "sizes of the node's records; each needs four times that of disk space")
	values := fs.String("values", "2000,100", "sizes of the values in bytes")
	fs.IntVar(&p.rounds, "rounds", 1, roundsUsage)
	fs.DurationVar(&p.window, "duration", 10*time.Second, "time under load before a stop or a move")
	fs.DurationVar(&p.moveLimit, "limit", time.Hour, "longest time for one phase")
	if err := p.parseFlags(fs, args, note); err != nil {
		return p, err
	}
	p.nodes = 1
	for text := range strings.SplitSeq(*values, ",") {
		n, err := strconv.Atoi(text)
		if err != nil || n < keyLen || n > 100_000 {
			return p, usagef("-values %q: must be numbers from %d to 100000", *values, keyLen)
		}
		p.values = append(p.values, n)
	}
	for text := range strings.SplitSeq(*data, ",") {
		n, err := humanize.ParseBytes(text)
		if err != nil || n < 10e6 || n > 15e9 {
			return p, usagef("-data %q: must be sizes from 10MB to 15GB", *data)
		}
		p.data = append(p.data, n)
	}
	switch {
	case p.delay <= 0 || p.delay > time.Second:
		return p, usagef("-delay %v: must be positive, and at most 1s", p.delay)
	case p.moveLimit <= 0:
		return p, usagef("-limit %v: must be positive", p.moveLimit)
	}
	return p, nil
}
