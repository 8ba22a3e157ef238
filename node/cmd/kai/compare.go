package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"kai/node/internal/cli/datactl"
	"kai/node/internal/cli/progress"
	"kai/node/internal/ops/api"
)

const compareHelp = `Compare the values, flags and expiry times of all keys in memcached and in Kai, while
clients write to both. Print each key that differs, and exit with 1 if any does.

  missing    only memcached has the key
  extra      only Kai has it, for example because memcached has evicted it
  value      the values differ
  flags      the client flags differ
  expiry     the expiry times are more than 5 seconds apart
  ambiguous  two memcached servers have different records under the key
  changing   it was written all the time, and was never seen to match

A difference must last for a second, so that writes in flight are not reported. A key
that is written during the comparison may be left out. The keys are listed into a
temporary file in TMPDIR. With -o json, only the first 1000 differences are named.

The command never writes. With --repair-through, it asks the proxy of docs/moving-in.md
to copy each key that differs from memcached to Kai, which deletes the extra ones. That
has no effect once the proxy has stopped using memcached.

The --from flags configure memcached, and the variables below Kai.`

// maxShownDifferences bounds the differences that wait in memory for the JSON output.
const maxShownDifferences = 1000

// shownComparison is the JSON output of kai compare.
type shownComparison struct {
	// Equal means that the comparison was complete, and left no key that differs.
	Equal bool `json:"equal"`
	datactl.Compared
	Differences []shownDifference `json:"differences"`
}

type shownDifference struct {
	api.KeyName
	Kind     datactl.Kind `json:"kind"`
	Repaired bool         `json:"repaired"`
}

// compareFlags are the flags of kai compare.
type compareFlags struct {
	data    *dataFlags
	from    *sourceFlags
	sources []string
	proxy   string
	out     *output
}

func (a app) compareCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "compare --from-memcached HOST:PORT", Short: "Find the keys that differ between memcached and Kai",
		Args: cobra.NoArgs, Long: compareHelp,
		Example: `  kai compare --from-memcached cache1:11211 --from-memcached cache2:11211
  kai compare --from-memcached cache1:11211 --repair-through proxy:11211`,
	}
	f := compareFlags{data: newDataFlags(cmd, time.Minute), from: newSourceFlags(cmd), out: newOutput(cmd)}
	cmd.Flags().StringArrayVar(&f.sources, "from-memcached", nil,
		"host:port or tls://host:port of a memcached; repeat it for each server")
	cmd.Flags().StringVar(&f.proxy, "repair-through", "", "have the proxy at this host:port copy the keys that differ")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if len(f.sources) == 0 {
			return errors.New("name each memcached server with --from-memcached")
		}
		target, err := a.server(f.data)
		if err != nil {
			return err
		}
		sources, proxy, err := a.comparedServers(f, target)
		if err != nil {
			return failed{exitUsage, err}
		}
		return dataExit(a.compare(cmd.Context(), target, sources, proxy, f.out.isJSON()))
	}
	return cmd
}

func (a app) comparedServers(
	f compareFlags, target datactl.Server,
) (sources []datactl.Server, proxy *datactl.Server, err error) {
	for _, addr := range f.sources {
		f.from.addr = addr
		source, err := a.sourceServer(f.data, f.from, target)
		if err != nil {
			return nil, nil, err
		}
		if slices.ContainsFunc(sources, func(s datactl.Server) bool { return s.Addr == source.Addr }) {
			return nil, nil, fmt.Errorf("--from-memcached names %s twice", source.Addr)
		}
		sources = append(sources, source)
	}
	if f.proxy == "" {
		return sources, nil, nil
	}
	addr, useTLS, err := parseServer("--repair-through", f.proxy)
	if err == nil && useTLS {
		err = errors.New("--repair-through needs a port of the proxy without TLS")
	}
	return sources, &datactl.Server{Addr: addr, Timeout: f.data.timeout}, err
}

func (a app) compare(
	ctx context.Context, target datactl.Server, sources []datactl.Server, proxy *datactl.Server, asJSON bool,
) error {
	steps := &stepProgress{reporter: progress.New(a.stderr)}
	shown := shownComparison{Differences: []shownDifference{}}
	found := func(d datactl.Difference) error {
		if asJSON {
			if len(shown.Differences) < maxShownDifferences {
				shown.Differences = append(shown.Differences, shownDifference{api.NameKey(d.Key), d.Kind, d.Repaired})
			}
			return nil
		}
		if a.terminal {
			steps.finish()
		}
		line := fmt.Sprintf("%s %s", d.Kind, keyText(d.Key))
		if d.Repaired {
			line = "repaired " + line
		}
		_, err := fmt.Fprintln(a.stdout, line)
		return err
	}
	options := datactl.CompareOptions{Proxy: proxy, Found: found, Progress: steps.count}
	counts, err := target.Compare(ctx, sources, options)
	steps.finish()
	shown.Compared, shown.Equal = counts, err == nil && counts.Different == 0
	if asJSON {
		err = errors.Join(err, printJSON(a.stdout, shown))
	} else if err == nil {
		a.printer().line(fmt.Sprintf("compared %s: %d different, %d repaired",
			keyCount(counts.Keys), counts.Different, counts.Repaired))
	}
	switch {
	case err != nil:
		return fmt.Errorf("the comparison is incomplete: %w", err)
	case shown.Equal:
		return nil
	case proxy == nil:
		return fmt.Errorf("the cluster differs from memcached in %s; to repair that, add --repair-through",
			keyCount(counts.Different))
	}
	return fmt.Errorf("%s could not be repaired; check that the proxy still copies from these servers to this "+
		"cluster, and that the cluster accepts the values", keyCount(counts.Different))
}

// stepProgress shows the progress of steps that follow each other.
type stepProgress struct {
	reporter progress.Reporter
	step     string
	task     *progress.Task
}

func (p *stepProgress) count(step string, keys int64) {
	if step != p.step {
		p.finish()
		p.step, p.task = step, p.reporter.Start(step, "keys")
	}
	p.task.Count(keys)
}

// finish removes the progress bar until the next count.
func (p *stepProgress) finish() {
	if p.task != nil {
		p.task.Finish()
	}
}
