package readguard

import (
	"context"
	"errors"
	"slices"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/query"
)

const (
	topicReport = "failed-reads"

	// waitLimit bounds the wait of a failed read for other nodes to hear of it, and that of a set for this node to
	// catch up. It is two long round trips, and half of the shortest default timeout of a tested library.
	waitLimit = 500 * time.Millisecond
	// probeLimit bounds a call of Options.Silent, whose answer holds for probeEvery.
	probeLimit, probeEvery = 250 * time.Millisecond, 5 * time.Second
	retryEvery             = 50 * time.Millisecond
)

// feed sends this node's failures to one other node. Its fields are changed under Guard.mu.
type feed struct {
	next    uint64 // the number of the first entry that the node lacks
	running bool
	away    bool // the node has no link, or has not taken the last page
	silent  bool // see Options.Silent
	probeAt time.Duration
}

// Announce waits until the other nodes have heard of this node's failures, or are known to be away. It reports whether
// this node is cut off: enough nodes to accept a write may be serving without having heard.
func (g *Guard) Announce() (cutOff bool) {
	peers := g.o.Peers()
	g.mu.Lock()
	end := g.failures.end()
	g.mu.Unlock()
	limit := time.NewTimer(waitLimit)
	defer limit.Stop()
	for {
		pending, silent, progress := g.survey(peers, end)
		if pending > 0 {
			select {
			case <-progress:
				continue
			case <-limit.C:
			case <-g.ctx.Done():
			}
		}
		return silent >= g.o.WriteQuorum
	}
}

// survey counts the peers that lack entries before end and may still take them, and the silent ones that lack some. It
// starts the feeds that are needed.
func (g *Guard) survey(peers []ring.NodeID, end uint64) (pending, silent int, progress <-chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, node := range peers {
		f := g.feeds[node]
		if f == nil {
			f = new(feed)
			g.feeds[node] = f
		}
		switch {
		case f.next >= end || g.ctx.Err() != nil:
		case !f.running:
			*f = feed{next: f.next, running: true}
			g.working.Go(func() { g.runFeed(node, f) })
			pending++
		case !f.away:
			pending++
		case f.silent:
			silent++
		}
	}
	return pending, silent, g.progress
}

// runFeed sends pages until the node has all of them, they have expired, or the node is gone for good.
func (g *Guard) runFeed(node ring.NodeID, f *feed) {
	for {
		p, ok := g.nextPage(node, f)
		if !ok {
			return
		}
		if !g.o.Linked(node) {
			g.markAway(node, f)
		}
		if !g.send(node, p) {
			g.markAway(node, f)
			beat.Sleep(g.ctx, retryEvery)
			continue
		}
		g.mu.Lock()
		f.next, f.away, f.probeAt = p.Next, false, 0
		g.signal()
		g.mu.Unlock()
	}
}

// markAway ends the waits for a node, once it is known whether that node is silent.
func (g *Guard) markAway(node ring.NodeID, f *feed) {
	if now := clock.Now(); now >= f.probeAt {
		ctx, cancel := context.WithTimeout(g.ctx, probeLimit)
		defer cancel()
		silent := g.o.Silent(ctx, node)
		g.mu.Lock()
		defer g.mu.Unlock()
		f.away, f.silent, f.probeAt = true, silent, now+probeEvery
		g.signal()
	}
}

// nextPage returns what a feed sends next, or ends the feed.
func (g *Guard) nextPage(node ring.NodeID, f *feed) (page, bool) {
	wanted := g.ctx.Err() == nil && slices.Contains(g.o.Peers(), node)
	g.mu.Lock()
	defer g.mu.Unlock()
	p := g.failures.page(f.next, true, clock.Now())
	if wanted && len(p.Entries) > 0 {
		return p, true
	}
	f.next, f.running = g.failures.end(), false
	g.signal()
	return p, false
}

// signal wakes the callers of Announce. It needs mu.
func (g *Guard) signal() {
	close(g.progress)
	g.progress = make(chan struct{})
}

// send reports whether the node has taken a page, or runs a release that has no use for it.
func (g *Guard) send(node ring.NodeID, p page) bool {
	ctx, cancel := context.WithTimeout(g.ctx, waitLimit)
	defer cancel()
	_, err := query.Probe[struct{}](ctx, g.o.Queries, node, topicReport, p)
	return err == nil || errors.Is(err, query.ErrUnsupported)
}

// receive takes a page of another node's log.
func (g *Guard) receive(_ context.Context, p page) (struct{}, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(p.Entries) > 0 {
		g.activate(g.failures.merge(p, clock.Now()))
	}
	return struct{}{}, nil
}
