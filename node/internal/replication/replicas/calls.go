package replicas

import (
	"cmp"
	"context"
	"iter"
	"sync"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
)

const (
	// grace keeps the client's timer from racing with a reply that arrives exactly at the deadline.
	grace = time.Millisecond
	// defaultTimeout applies to a request without a timeout.
	defaultTimeout = time.Minute
)

// Calls is a set of requests that are under way together. Each yields exactly one result. The zero value is ready for
// use by one goroutine, which may abandon it at any time.
type Calls[T any] struct {
	unflushed map[ring.NodeID]Sender
	awaited   int
	arrived   chan struct{} // capacity 1

	mu      sync.Mutex
	results []T
}

// Send starts a request, whose slices the caller may reuse when Send returns. read turns the reply into a result, or a
// reply with the status TimedOut if none comes within q.Timeout. It runs once, on any goroutine, and must neither block
// nor keep the reply's slices.
func (c *Calls[T]) Send(to Sender, q message.Request, read func(*message.Reply) T) {
	c.start(to, q, read)
	to.Flush()
}

// Queue is Send for many small requests. The link to node id may hold them until Results, and write them together.
func (c *Calls[T]) Queue(id ring.NodeID, to Sender, q message.Request, read func(*message.Reply) T) {
	if c.unflushed == nil {
		c.unflushed = map[ring.NodeID]Sender{}
	}
	c.unflushed[id] = to
	c.start(to, q, read)
}

func (c *Calls[T]) start(to Sender, q message.Request, read func(*message.Reply) T) {
	if c.arrived == nil {
		c.arrived = make(chan struct{}, 1)
	}
	c.awaited++
	p := &pending[T]{calls: c, read: read}
	to.Send(&message.Call{Request: q, Completion: p})
	c.mu.Lock()
	defer c.mu.Unlock()
	if !p.finished {
		p.timer = time.AfterFunc(cmp.Or(q.Timeout, defaultTimeout)+grace, func() {
			p.finish(&message.Reply{Status: message.TimedOut})
		})
	}
}

// Results yields the results in the order of arrival, including those of requests that the loop's body starts. If ctx
// ends, it stops after the results that have already arrived.
func (c *Calls[T]) Results(ctx context.Context) iter.Seq[T] {
	return func(yield func(T) bool) {
		for c.awaited > 0 {
			for id, to := range c.unflushed {
				to.Flush()
				delete(c.unflushed, id)
			}
			if result, ok := c.take(); ok {
				if !yield(result) {
					return
				}
				continue
			}
			select {
			case <-c.arrived:
			case <-ctx.Done():
				return
			}
		}
	}
}

func (c *Calls[T]) take() (result T, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.results) == 0 {
		return result, false
	}
	result, c.results[0] = c.results[0], result // the queue must not keep the result alive
	c.results = c.results[1:]
	c.awaited--
	return result, true
}

// pending is one request. It is never reused, so a late reply cannot be taken for that of another request.
type pending[T any] struct {
	calls *Calls[T]
	read  func(*message.Reply) T

	// calls.mu guards these.
	timer    *time.Timer
	finished bool
}

// Done implements message.Completion.
func (p *pending[T]) Done(call *message.Call) { p.finish(&call.Reply) }

// finish delivers the reply or the timeout, whichever comes first.
func (p *pending[T]) finish(reply *message.Reply) {
	c := p.calls
	c.mu.Lock()
	defer c.mu.Unlock()
	if p.finished {
		return
	}
	p.finished = true
	if p.timer != nil {
		p.timer.Stop()
	}
	c.results = append(c.results, p.read(reply))
	select {
	case c.arrived <- struct{}{}:
	default:
	}
}
