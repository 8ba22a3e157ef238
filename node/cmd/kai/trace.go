package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"kai/node/console"
	"kai/node/internal/replication/quorum"
)

func (a app) traceCommand() *cobra.Command {
	var limit int
	cmd := &cobra.Command{
		Use:   "trace slow|failed|diverged|hinted|sampled",
		Short: "Show recorded requests with each replica's response and timing",
		Long: `Show the newest requests that a node has recorded. Each message to a replica has a line
with its timing, its response, and the time spent in the replica's queue and store.
Commands in one batch are answered together; the one that waited longest is shown.
Internal requests, which no client sent, are listed last.

  slow      took KAI_TRACE_SLOW or longer
  failed    was unavailable, had an unknown outcome, or found a corrupt record
  diverged  a get whose replicas differed; those that were behind are marked stale
  hinted    a write that a replica missed and will receive by hinted handoff
  sampled   an ordinary request; see OTEL_TRACES_SAMPLER and KAI_TRACE_RATIO

A node records its own clients' requests and those forwarded to it; a forwarded request
has the same trace ID on both nodes. It keeps the newest 256 batches of each class.
Keys are not shown.`,
		Example: `  kai trace slow
  kai trace failed -n 3 --admin 10.0.0.5:11214
  kai trace diverged -o json`,
		ValidArgs: classes,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 || !slices.Contains(classes, args[0]) {
				return fmt.Errorf("specify one request class: %s", strings.Join(classes, ", "))
			}
			return nil
		},
	}
	q := a.newNodeAsk(cmd, 5*time.Second)
	o := newOutput(cmd)
	cmd.Flags().IntVarP(&limit, "number", "n", 5, "maximum number of requests to show")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if limit < 1 || limit > console.MaxRequests {
			return failed{exitUsage, fmt.Errorf("--number must be from 1 to %d", console.MaxRequests)}
		}
		return askAndPrint(cmd.Context(), a, q, o, printer.requests,
			func(ctx context.Context, c console.Client) ([]console.Request, error) {
				return c.Requests(ctx, args[0], limit)
			})
	}
	return cmd
}

func (p printer) requests(all []console.Request) {
	if len(all) == 0 {
		p.line("none since the node was started")
	}
	for i, r := range all {
		if i > 0 {
			p.line("")
		}
		if r.Internal && (i == 0 || !all[i-1].Internal) {
			p.line("Internal requests (placement, flush, restore or listing); no client waited for these:")
			p.line("")
		}
		p.request(r)
	}
}

// classes are what requests are kept for.
var classes = []string{"slow", "failed", "diverged", "hinted", "sampled"}

// traceColumns is how many columns a request's time has.
const traceColumns = 40

// request prints one request as a waterfall.
func (p printer) request(r console.Request) {
	what := p.bad(strings.Join(r.Classes, ", "))
	by := ""
	if r.Batch > 1 {
		by = fmt.Sprintf(" with %d others", r.Batch-1)
	}
	if r.Forwarded {
		by = ", for another node"
	}
	if r.Nearest {
		by += ", from the nearest replica"
	}
	p.line(fmt.Sprintf("%s  %s: %s after %s%s  (%s)", r.Began.Local().Format("15:04:05.000"), r.Command, r.Outcome, took(r.Took), by, what))
	if r.Detail != "" {
		p.line("  " + r.Detail)
	}
	p.line(fmt.Sprintf("  trace %s, partition %d, key #%s", r.TraceID, r.Partition, r.KeyHash))
	if r.BatchRecorded > 1 {
		p.line(fmt.Sprintf("  %d more of this batch were recorded", r.BatchRecorded-1))
	}
	rows := [][]string{{"  MESSAGE", "NODE", "ADDRESS", "0" + strings.Repeat(" ", traceColumns-1-len(took(r.Took))) + took(r.Took), "ANSWER", "QUEUE", "STORE", "NAME"}}
	for _, s := range r.Steps {
		message := s.Message
		if s.Digest {
			message += " (ballot)"
		}
		said, queue, store := p.bad("none yet"), "", ""
		if s.Answered != nil {
			said, queue, store = s.Status, took(s.Queue), took(s.Store)
			if s.Status != "ok" {
				said = p.bad(said)
			}
			if s.Stale {
				said = p.bad(s.Status + ", stale")
			}
		}
		rows = append(rows, []string{"  " + message, s.Node, s.Addr, span(s, r.Took), said, queue, store, nameCell(p.names[s.Node])})
	}
	p.table(rows)
	if len(r.Steps) >= quorum.MaxSteps {
		p.line("  … later messages were not recorded")
	}
}

// span draws when a message was under way.
func span(s console.RequestStep, whole float64) string {
	at := func(t float64) int { return max(0, min(traceColumns-1, int(t/max(whole, 1e-9)*traceColumns))) }
	from, to, mark := at(s.Sent), traceColumns-1, "·"
	if s.Answered != nil {
		to, mark = max(from, at(*s.Answered)), "█"
	}
	return strings.Repeat(" ", from) + strings.Repeat(mark, to-from+1) + strings.Repeat(" ", traceColumns-1-to)
}

// took is a time of a request, short.
func took(seconds float64) string {
	d := time.Duration(seconds * 1e9)
	switch {
	case d >= time.Second:
		return d.Round(10 * time.Millisecond).String()
	case d >= 10*time.Millisecond:
		return d.Round(100 * time.Microsecond).String()
	}
	return d.Round(time.Microsecond).String()
}
