package readguard

import (
	"context"
	"errors"
	"sync"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/query"
)

// A node that was down, paused or cut off can get a client's set before the other nodes' feeds reach it, or after the
// node of the failure has stopped. It therefore asks all peers for their logs, and its sets wait for that.

const topicList = "failed-reads-list"

// LinkUp is called when a link has come up. Unless this node reached half of its peers before, it was away.
func (g *Guard) LinkUp() {
	if g.away.Swap(false) || g.isolated(1) {
		g.missedAt.Store(int64(clock.Now()))
	}
}

// isolated reports whether this node reaches fewer than half of its peers, without that many of its links.
func (g *Guard) isolated(without int) bool {
	peers, linked := g.o.Peers(), -without
	for _, node := range peers {
		if g.o.Linked(node) {
			linked++
		}
	}
	return 2*linked < len(peers)
}

// beat notes that the process runs, and whether it has been paused.
func (g *Guard) beat() {
	now := clock.Now()
	if g.paused(now) {
		g.missedAt.Store(int64(now))
	}
	g.beatAt.Store(int64(now))
}

func (g *Guard) paused(now time.Duration) bool {
	last := g.beatAt.Load()
	return last != 0 && now-time.Duration(last) > pausedAfter
}

// behind reports whether other nodes may know of failures that this one has missed.
func (g *Guard) behind(now time.Duration) bool {
	if g.paused(now) { // a client's command may run before Run does
		g.beat()
	}
	return g.missedAt.Load() != 0
}

// catchUp waits until the peers have sent their logs, or for waitLimit. Concurrent callers share one attempt.
func (g *Guard) catchUp() {
	g.mu.Lock()
	done, missed := g.catchingUp, g.missedAt.Load()
	first := done == nil && missed != 0
	if first {
		done = make(chan struct{})
		g.catchingUp = done
	}
	g.mu.Unlock()
	if !first {
		if done != nil {
			<-done
		}
		return
	}
	ctx, cancel := context.WithTimeout(g.ctx, waitLimit)
	defer cancel()
	var fetching sync.WaitGroup
	for _, node := range g.o.Peers() {
		fetching.Go(func() { g.fetch(ctx, node) })
	}
	fetching.Wait()
	g.mu.Lock()
	g.missedAt.CompareAndSwap(missed, 0)
	g.catchingUp = nil
	g.mu.Unlock()
	close(done)
}

// fetch merges one node's log. It waits for a link that is still coming up.
func (g *Guard) fetch(ctx context.Context, node ring.NodeID) {
	for next := uint64(0); ; {
		p, err := query.Probe[page](ctx, g.o.Queries, node, topicList, next)
		if err != nil {
			if errors.Is(err, query.ErrUnsupported) || !beat.Sleep(ctx, retryEvery/5) {
				return
			}
			continue
		}
		_, _ = g.receive(ctx, p) // it cannot fail
		if next = p.Next; !p.More {
			return
		}
	}
}

// list answers fetch. It includes what this node has heard from others, which may have stopped since.
func (g *Guard) list(_ context.Context, from uint64) (page, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.failures.page(from, false, clock.Now()), nil
}
