package observe

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/query"
	"kai/node/internal/wire/flight"
	"kai/node/internal/wire/message"
)

// A forwarded request that was not sampled is recorded on two nodes, and each decides by itself, when its own part
// ends. The coordinator may find the write slow, hinted or failed while the origin does not: the origin never hears of
// hints, may finish early by votes or a takeover, and has its own rate limits.
//
// So the coordinator's part waits. An origin that exports the request claims the part, which is then exported below
// the origin's span, whatever the coordinator's rate limits say. A part that nobody claims is exported as a root,
// within those limits. Claims are queries, so they cost the request nothing.

const (
	claimsTopic = "trace claims"
	// claimsEvery lets claims collect, and maxClaimsAtOnce keeps them within query.MaxQuestion.
	claimsEvery     = 100 * time.Millisecond
	maxClaimsAtOnce = 400
	claimTimeout    = time.Second
	// claimDelay is how long a claim may take, from the end of its request. It may queue behind one to a hung node.
	claimDelay = 3 * claimTimeout
	// maxClaims bounds the claims that wait to be sent.
	maxClaims = 2048
	// maxWaitingBytes bounds the parts and claims that wait for each other. Each costs waiterBytes besides its flight.
	maxWaitingBytes, waiterBytes = 2 << 20, 256
)

// spanKey is the trace ID and the span ID of the message that forwarded a request.
type spanKey [24]byte

type claim struct {
	coordinator ring.NodeID
	key         spanKey
}

type claimsQuestion struct {
	Spans [][]byte `json:"spans"`
}

// waiter is a part that waits for its claim, or a claim that waits for its part.
type waiter struct {
	part   *flight.Flight // nil for a claim
	expiry *time.Timer
}

func (w *waiter) bytes() int64 {
	if w.part == nil {
		return waiterBytes
	}
	return waiterBytes + recorded{flight: w.part}.bytes()
}

// claims holds the claims that this node has yet to send, and the parts and claims that wait here.
type claims struct {
	queries *query.Service // nil until Connect
	unsent  chan claim

	mu      sync.Mutex
	waiting map[spanKey]*waiter
	bytes   int64
}

// Connect lets t exchange claims with other nodes. It must be called before Run.
func (t *Tracer) Connect(queries *query.Service) {
	t.claims.queries = queries
	query.Handle(queries, claimsTopic, func(_ context.Context, q claimsQuestion) (struct{}, error) {
		for _, key := range q.Spans {
			if len(key) == len(spanKey{}) {
				t.match(spanKey(key), nil)
			}
		}
		return struct{}{}, nil
	})
}

// match takes a part, or with nil a claim. Either may come first. It does not block.
func (t *Tracer) match(key spanKey, part *flight.Flight) {
	c := &t.claims
	c.mu.Lock()
	defer c.mu.Unlock()
	w := &waiter{part: part}
	switch other := c.waiting[key]; {
	case other == nil && c.bytes+w.bytes() <= maxWaitingBytes:
		w.expiry = time.AfterFunc(t.o.RequestTimeout+claimDelay, func() { t.expire(key, w) })
		c.waiting[key] = w
		c.bytes += w.bytes()
	case other != nil && other.part == nil && part != nil:
		c.remove(key)
		t.queue.push(recorded{flight: part})
	case other != nil && other.part != nil && part == nil:
		c.remove(key)
		t.queue.push(recorded{flight: other.part})
	default:
		t.exportUnclaimed(part)
	}
}

// remove ends a wait. c.mu is held.
func (c *claims) remove(key spanKey) {
	w := c.waiting[key]
	w.expiry.Stop()
	c.bytes -= w.bytes()
	delete(c.waiting, key)
}

// expire ends the wait of w, unless it has been matched meanwhile.
func (t *Tracer) expire(key spanKey, w *waiter) {
	c := &t.claims
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.waiting[key] == w {
		c.remove(key)
		t.exportUnclaimed(w.part)
	}
}

// stopWaiting ends all waits, for a node that stops.
func (t *Tracer) stopWaiting() {
	c := &t.claims
	c.mu.Lock()
	defer c.mu.Unlock()
	for key, w := range c.waiting {
		c.remove(key)
		t.exportUnclaimed(w.part)
	}
}

// exportUnclaimed exports part, which may be nil, as a root.
func (t *Tracer) exportUnclaimed(part *flight.Flight) {
	if part != nil && t.exports(part) {
		t.queue.push(recorded{flight: part, unclaimed: true})
	}
}

// claimParts queues the claims of a request that has been exported. The parts of a sampled request need none.
func (t *Tracer) claimParts(f *flight.Flight) {
	if f.Class&flight.Sampled != 0 {
		return
	}
	for _, st := range f.Steps {
		if st.Kind != message.Mutate || st.Span == 0 {
			continue
		}
		told := f.From(st.Span)
		select {
		case t.claims.unsent <- claim{st.Node, spanKey(told[:])}:
		default: // the part becomes a second root of the trace
		}
	}
}

// sendClaims sends the queued claims until ctx ends. One that is lost has the same effect as one that was dropped.
func (t *Tracer) sendClaims(ctx context.Context) {
	c := &t.claims
	for c.queries != nil {
		spans := map[ring.NodeID][][]byte{}
		add := func(next claim) { spans[next.coordinator] = append(spans[next.coordinator], next.key[:]) }
		select {
		case <-ctx.Done():
			return
		case first := <-c.unsent:
			add(first)
		}
		if !beat.Sleep(ctx, claimsEvery) {
			return
		}
		for range min(len(c.unsent), maxClaimsAtOnce-1) {
			add(<-c.unsent)
		}
		asking, cancel := context.WithTimeout(ctx, claimTimeout)
		query.AskEach[struct{}](asking, c.queries, slices.Collect(maps.Keys(spans)), claimsTopic,
			func(id ring.NodeID) any { return claimsQuestion{spans[id]} })
		cancel()
	}
}
