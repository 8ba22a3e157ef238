package quorum

import (
	"context"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
)

const (
	// earlyPause follows a pass, or a failed attempt. It doubles up to maxEarlyPause while attempts fail.
	earlyPause, maxEarlyPause = time.Second, 30 * time.Second
	// quickWidening is what an attempt takes without a scan. Each moment beyond it is followed by scanRest of rest.
	quickWidening, scanRest = 50 * time.Millisecond, 9
)

// KeepPromises obtains a wide promise for each partition whose writes this node coordinates, until ctx ends. The first
// write of a key then needs no prepare. It sends nothing once it has them: only a write, a move or a replica's
// restart ends a promise. The coordinator must have its routes.
func (c *Coordinator) KeepPromises(ctx context.Context) {
	if c.opts.WideAfter < 0 {
		return
	}
	backoff := earlyPause
	for sleep(ctx, earlyPause) {
		asked := map[ring.NodeID]bool{}
		for p := range ring.Partition(c.routes.Load().len) {
			g, began := c.routes.Load().group(p), clock.Now()
			if c.wideOf(p, g).usable() {
				c.askForFences(p, g, asked)
			}
			if !c.wantsPromise(p, g, began) {
				continue
			}
			part := &(*c.wides.parts.Load())[p]
			if !part.busy.CompareAndSwap(false, true) {
				continue
			}
			c.renewWide(part, p, g)
			rest := scanRest * (clock.Now() - began - quickWidening)
			if c.wideOf(p, g).usable() {
				backoff = earlyPause
			} else {
				rest, backoff = backoff, min(2*backoff, maxEarlyPause)
			}
			if !sleep(ctx, min(rest, maxEarlyPause)) {
				return
			}
		}
	}
}

// wantsPromise reports whether this node lacks a promise for p, and is its coordinator in a healthy cluster. Another
// member would lose the promise when the first returns. A single member prepares without any message.
func (c *Coordinator) wantsPromise(p ring.Partition, g *Group, now time.Duration) bool {
	if g.self != 0 || len(g.members) == 1 || g.new != 0 || c.wideOf(p, g).usable() {
		return false
	}
	prompt := g.prompt(now, never)
	return prompt.has(g.self) && g.reads(prompt)
}

// sleep reports whether d has passed before the end of ctx.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}
