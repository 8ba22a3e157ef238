package main

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"kai/node/console"
	"kai/node/internal/cli/progress"
	"kai/node/internal/ops/health"
)

const (
	// verdictTimeout bounds what the verdict adds to a command. A node waits 1.5 s for peers that hang.
	verdictTimeout = 3 * time.Second
	// verdictInterval is how often a command that waits asks again.
	verdictInterval = 5 * time.Second
)

// askVerdict returns the node's verdict, or the zero value if it gives none. The command's own request reports why.
func askVerdict(ctx context.Context, client console.Client, timeout time.Duration) console.Health {
	h, err := within(ctx, min(timeout, verdictTimeout), client.Health)
	if err != nil {
		return console.Health{}
	}
	return health.Sanitize(h)
}

func troubled(h console.Health) bool { return h.Verdict != "" && h.Verdict != console.Healthy }

// headline prints the verdict, its cause and the next step. No command words these itself.
func (p printer) headline(h console.Health) {
	p.wrap(p.verdict(h.Verdict), headlineIndent, h.Cause+".")
	if h.NextStep != "" {
		p.wrap("Next step:", headlineIndent, h.NextStep)
	}
}

const headlineIndent = len(console.Unavailable) + 2

// noteVerdict prints the headline on stderr in one write, in place of any progress bar. If the cluster is unavailable,
// it adds what the command does meanwhile, unless that is empty.
func (a app) noteVerdict(h console.Health, meanwhile string) {
	var text strings.Builder
	terminal := progress.IsTerminal(a.stderr)
	if terminal {
		text.WriteString("\r\x1b[K")
	}
	p := printer{w: &text, colour: terminal && a.printer().colour}
	p.headline(h)
	if h.Verdict == console.Unavailable && meanwhile != "" {
		p.wrap("Meanwhile:", headlineIndent, meanwhile)
	}
	_, _ = fmt.Fprintln(a.stderr, text.String())
}

// showVerdict prints the verdict if the cluster is not healthy. A command calls it once its arguments are valid and it
// is going to contact the node. With JSON output it prints nothing, because scripts often merge both streams.
func (a app) showVerdict(ctx context.Context, client console.Client, q *ask, o *output) {
	a.followVerdict(ctx, client, q, o, "")()
}

// followVerdict is showVerdict for a command that waits. It prints the changes of the verdict until stop is called.
func (a app) followVerdict(
	ctx context.Context, client console.Client, q *ask, o *output, meanwhile string,
) (stop func()) {
	if o.isJSON() {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	ask := func() console.Health { return askVerdict(ctx, client, q.timeout) }
	note := func(h console.Health) { a.noteVerdict(h, meanwhile) }
	first := ask()
	if troubled(first) {
		note(first)
	}
	var following sync.WaitGroup
	following.Go(func() { watchVerdict(ctx, first, ask, note) })
	return func() {
		cancel()
		following.Wait()
	}
}

// watchVerdict calls note whenever the advice changes, until ctx ends. The cause alone changes with every count in it.
func watchVerdict(ctx context.Context, last console.Health, ask func() console.Health, note func(console.Health)) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(verdictInterval):
		}
		h := ask()
		if h.Verdict != "" && (troubled(h) || troubled(last)) &&
			(h.Verdict != last.Verdict || h.NextStep != last.NextStep) {
			note(h)
			last = h
		}
	}
}
