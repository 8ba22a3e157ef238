package memcache

import (
	"sync/atomic"
	"time"

	"kai/node/internal/session"
	"kai/node/rawio"
	"kai/node/record"
)

const (
	// evictAfter is how long a client may keep its connection waiting while others wait for memory.
	evictAfter = 10 * time.Second

	lineOverloaded = "SERVER_ERROR unavailable (not applied): " + DetailOverloaded + "\r\n"
	lineEvicted    = "CLIENT_ERROR request incomplete after 10 s while other clients needed its memory\r\n"
)

// bufferBudget bounds the grown read buffers of a server. Each size has its own slots, and a connection waits only for
// a larger size than it holds. The largest size therefore never waits, and half-read requests cannot deadlock.
type bufferBudget struct {
	classes    []*bufferClass // by size; empty without a bound
	evictAfter time.Duration
}

// bufferClass holds the slots of one buffer size. Waiters get them in order of arrival.
type bufferClass struct {
	size    int
	slots   chan struct{} // one element for each buffer in use
	waiting atomic.Int32
}

func (b *bufferBudget) init(p *bufferPool, bytes int64) {
	b.evictAfter = evictAfter
	for size := p.next(baseBuffer); size > 0 && bytes > 0; size = p.next(size) {
		b.classes = append(b.classes, &bufferClass{size: size})
	}
	for _, class := range b.classes {
		class.slots = make(chan struct{}, max(1, bytes/int64(len(b.classes)*class.size)))
	}
}

// above returns the class of the next buffer after one of the given size, or nil.
func (b *bufferBudget) above(size int) *bufferClass {
	for _, class := range b.classes {
		if class.size > size {
			return class
		}
	}
	return nil
}

func (k *bufferClass) tryAcquire() bool {
	select {
	case k.slots <- struct{}{}:
		return true
	default:
		return false
	}
}

// Buffers returns the bytes of grown read buffers under Options.BufferBytes, and how many connections wait for one.
func (s *Server) Buffers() (bytes int64, waiting int) {
	for _, class := range s.large.classes {
		bytes += int64(len(class.slots) * class.size)
		waiting += int(class.waiting.Load())
	}
	return bytes, waiting
}

// hold is a connection's claim on memory that other connections may need.
type hold struct {
	class *bufferClass // whose slot the read buffer takes; nil for the base buffer
	// since is when the connection began to wait for its client in the middle of a large request or a reply, by
	// monotonic; 0 while it does not.
	since   atomic.Int64
	evicted atomic.Bool
	overdue bool // the next request has waited for its buffer for longer than the request timeout
}

var processStart = time.Now()

// monotonic returns a positive time in nanoseconds that never goes back.
func monotonic() int64 { return int64(time.Since(processStart)) | 1 }

func (h *hold) awaitClient() {
	if h.since.Load() == 0 {
		h.since.Store(monotonic())
	}
}

func (h *hold) resume() {
	if h.since.Load() != 0 {
		h.since.Store(0)
	}
}

// exchange returns the slot that is held, and keeps one of class instead, which may be nil.
func (h *hold) exchange(class *bufferClass) {
	if h.class != nil {
		<-h.class.slots
		h.resume()
	}
	h.class = class
}

// contended reports that another connection waits for the slot.
func (h *hold) contended() bool { return h.class != nil && h.class.waiting.Load() > 0 }

// fitBuffer grows or shrinks the read buffer within the budget. The connection reads nothing while it waits for a
// slot, which slows its client down. It reports false if the server stopped meanwhile.
func (c *conn) fitBuffer() bool {
	pool, pending := &c.server.buffers, c.w-c.r
	switch next := c.server.large.above(len(c.in)); {
	case c.hold.contended() && pending == 0:
		pool.move(c.work, c.base[:])
		c.hold.exchange(nil)
	case next == nil || c.stranger:
	case pending == len(c.in):
		if !next.tryAcquire() && !c.awaitSlot(next) {
			return false
		}
		pool.grow(c.work)
		c.hold.exchange(next)
	case len(c.in) == baseBuffer && c.w == baseBuffer && c.need > 0 && next.tryAcquire():
		// A pipeline of values has filled the buffer. A larger one lets more of them share a round trip and a sync.
		pool.grow(c.work)
		c.hold.exchange(next)
	}
	if c.hold.class != nil {
		c.hold.awaitClient()
	}
	return true
}

// space returns where the next read goes. While others wait for the buffer it ends with the current request, so that
// the buffer becomes empty and can be passed on.
func (c *conn) space() []byte {
	if end := c.r + c.need; c.hold.contended() && end > c.w && end < len(c.in) {
		return c.in[c.w:end]
	}
	return c.in[c.w:]
}

// awaitSlot fails only at shutdown: slots go in order of arrival, and evictStalled keeps them moving.
func (c *conn) awaitSlot(class *bufferClass) bool {
	c.hold.resume()
	class.waiting.Add(1)
	defer class.waiting.Add(-1)
	began, stopping := time.Now(), c.owner.ctx.Done()
	var drained <-chan time.Time
	for {
		select {
		case class.slots <- struct{}{}:
			c.hold.overdue = c.hold.overdue || time.Since(began) > c.server.opt.RequestTimeout
			return true
		case <-stopping:
			stopping, drained = nil, time.After(c.server.opt.DrainTimeout)
		case <-drained:
			return false
		}
	}
}

// abandoned reports that the client has closed its connection, though it expects replies. It has probably timed out,
// and may have written newer values since, which a request that waited long must not overwrite.
func (c *conn) abandoned() bool {
	if c.tls != nil {
		return !c.usesNoreply && c.tls.ended()
	}
	source := rawio.NewSource(c.nc) // the sweep looks at c.source
	return !c.usesNoreply && source != nil && source.Over()
}

// gaveUp reports that the client abandoned the next request while it waited for a read buffer.
func (c *conn) gaveUp() bool {
	overdue := c.hold.overdue
	c.hold.overdue = false
	return overdue && c.abandoned()
}

func (c *conn) openSession() {
	c.caller.Peer, c.caller.Client = c.nc.RemoteAddr(), c.client
	c.session = c.server.opt.Open(session.Client{Caller: &c.caller, Abandoned: c.abandoned})
}

// evictStalled closes the connections whose clients have left a large request incomplete, or a reply unread, for too
// long, if other requests are waiting for memory.
func (l *listening) evictStalled() {
	s := l.server
	if _, waiting := s.Buffers(); waiting == 0 && (s.opt.Starved == nil || !s.opt.Starved()) {
		return
	}
	now := monotonic()
	l.each(func(c *conn) {
		if since := c.hold.since.Load(); since != 0 && now-since >= int64(s.large.evictAfter) {
			c.hold.evicted.Store(true)
			c.nc.SetDeadline(time.Unix(1, 0))
		}
	})
}

// admitted returns a group's results without those that the Session deferred, and counts those that it refused.
func (c *conn) admitted(results []record.Result) []record.Result {
	n := len(results)
	for ; n > 1 && results[n-1].Cause == record.Deferred; n-- {
		results[n-1] = record.Result{}
	}
	for i := n - 1; i >= 0 && results[i].Cause == record.Overloaded; i-- {
		c.refused(causeOverloaded, lineOverloaded, false)
	}
	return results[:n]
}
