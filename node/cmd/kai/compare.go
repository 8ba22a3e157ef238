package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"kai/node/console"
	"kai/node/internal/cli/datactl"
	"kai/node/internal/cli/progress"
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
to copy each key that differs from memcached to Kai, which deletes the extra ones. It
stops if they are more than 20 and exceed --max-extra-percent. After kai move switch,
a repair is refused, and extra keys are no difference until kai move finish.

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
	console.KeyName
	Kind     datactl.Kind `json:"kind"`
	Repaired bool         `json:"repaired"`
	Source   string       `json:"source,omitempty"`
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
	var options datactl.CompareOptions
	maxExtraFlag(cmd, &options.MaxExtraPercent)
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
		options.Proxy = proxy
		return dataExit(a.compare(cmd.Context(), target, sources, options, f.out.isJSON()))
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
	addr, err := plainAddress("--repair-through", f.proxy)
	return sources, &datactl.Server{Addr: addr, Timeout: f.data.timeout}, err
}

func (a app) compare(
	ctx context.Context, target datactl.Server, sources []datactl.Server, options datactl.CompareOptions, asJSON bool,
) error {
	steps := &stepProgress{reporter: progress.New(a.stderr)}
	shown := shownComparison{Differences: []shownDifference{}}
	options.Progress, options.Found = steps.count, a.showDifferences(steps, asJSON, &shown.Differences)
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
	case options.Proxy == nil:
		return fmt.Errorf("the cluster differs from memcached in %s; to repair that while memcached is in charge, "+
			"add --repair-through", keyCount(counts.Different))
	}
	return fmt.Errorf("%s could not be repaired; check that the proxy still copies from these servers to this "+
		"cluster, and that the cluster accepts the values", keyCount(counts.Different))
}

// showDifferences returns a function that prints a difference, or adds it to kept for the JSON output.
func (a app) showDifferences(steps *stepProgress, asJSON bool, kept *[]shownDifference) func(datactl.Difference) error {
	return func(d datactl.Difference) error {
		if asJSON {
			if len(*kept) < maxShownDifferences {
				*kept = append(*kept, shownDifference{console.NameKey(d.Key), d.Kind, d.Repaired, d.Source})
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
		if d.Source != "" {
			line += " on " + d.Source
		}
		_, err := fmt.Fprintln(a.stdout, line)
		return err
	}
}

func maxExtraFlag(cmd *cobra.Command, value *int) {
	*value = datactl.DefaultMaxExtraPercent
	cmd.Flags().Var((*percentFlag)(value), "max-extra-percent",
		"largest share of Kai's keys that may be given up because memcached lacks them")
}

type percentFlag int

func (p *percentFlag) String() string { return strconv.Itoa(int(*p)) }
func (p *percentFlag) Type() string   { return "int" }
func (p *percentFlag) Set(text string) error {
	n, err := strconv.Atoi(text)
	if err != nil || n < 0 || n > 100 {
		return errors.New("must be a whole number from 0 to 100")
	}
	*p = percentFlag(n)
	return nil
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
