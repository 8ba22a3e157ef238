package memcache

import (
	"sync/atomic"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/replication/session"
)

const (
	// evictAfter is how long a client may keep its connection waiting while others wait for memory.
	evictAfter = 10 * time.Second

	lineOverloaded = "SERVER_ERROR unavailable (not applied): overloaded; retry later\r\n"
	lineEvicted    = "CLIENT_ERROR request incomplete while other clients needed its memory\r\n"

	lineUploadStalled = "CLIENT_ERROR request incomplete after 150 s without data; check the network\r\n"
)

// bufferBudget bounds the grown read buffers of a server. Each size has its own slots, and a connection waits only for
// a larger size than it holds. The largest size therefore never waits, and half-read requests cannot deadlock.
//
// With a spool, a request that is still arriving takes a slot only if one is free beyond the reserve, and otherwise
// goes to the spool. Only complete requests wait, and the reserve moves at the pace of the Store, not of any client.
// A size with one slot has no reserve, because all of its requests would then pass through the spool.
type bufferBudget struct {
	classes    []*bufferClass // by size; empty without a bound
	blocked    atomic.Int32   // waiters that are incomplete, because the spool could not take them
	evictAfter time.Duration
}

// bufferClass holds the slots of one buffer size. Waiters get them in order of arrival.
type bufferClass struct {
	size    int
	slots   chan struct{} // one element for each buffer in use
	reserve int           // slots that tryAcquire leaves free
	waiting atomic.Int32
}

func (b *bufferBudget) init(p *bufferPool, bytes int64, spooled bool) {
	b.evictAfter = evictAfter
	for size := p.next(baseBuffer); size > 0 && bytes > 0; size = p.next(size) {
		b.classes = append(b.classes, &bufferClass{size: size})
	}
	for _, class := range b.classes {
		class.slots = make(chan struct{}, max(1, bytes/int64(len(b.classes)*class.size)))
		if spooled && cap(class.slots) > 1 {
			class.reserve = (cap(class.slots) + 3) / 4
		}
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
	default:
		return false
	}
	if cap(k.slots)-len(k.slots) < k.reserve { // checked afterwards, so that two connections cannot both pass
		<-k.slots
		return false
	}
	return true
}

// Buffers returns the bytes of grown read buffers under Options.BufferBytes, and how many connections wait for one or
// for other memory.
func (s *Server) Buffers() (bytes int64, waiting int) {
	waiting = int(s.lines.waiting.Load() + s.memory.waiting.Load())
	for _, class := range s.large.classes {
		bytes += int64(len(class.slots) * class.size)
		waiting += int(class.waiting.Load())
	}
	return bytes, waiting
}

// bufferSlot is a connection's large read buffer, and the times that show whether its client keeps that from others.
type bufferSlot struct {
	class *bufferClass // whose slot the read buffer takes; nil for the base buffer
	// since is when the connection began to wait for its client in the middle of a large request or a reply, by
	// monotonic; 0 while it does not. It is negated for a request that left the reserve alone: see awaitRequest.
	since atomic.Int64
	// heard is when an incomplete large request last made progress, by monotonic; 0 without one.
	heard atomic.Int64
	// parked is when the connection began to wait for the rest of a request or handshake of any size, or 0.
	parked atomic.Int64
	// evicted and stalled say why another goroutine has interrupted the connection: others needed its memory, or a
	// large request missed its deadline.
	evicted, stalled atomic.Bool

	waited bool // the slot came from awaitSlot, so it may be a reserved one
	// deferReply keeps flush from writing, and so from waiting for the client; see answerSpooled.
	deferReply bool
}

// monotonic is clock.Now in nanoseconds.
func monotonic() int64 { return int64(clock.Now()) }

func (h *bufferSlot) awaitClient() {
	if h.since.Load() == 0 {
		h.since.Store(monotonic())
	}
}

// awaitRequest is awaitClient for the rest of a request. Unless that may hold a reserved slot, or holds the only one
// of its size, it is in nobody's way while the spool has room.
func (h *bufferSlot) awaitRequest() {
	if h.waited || h.class != nil && cap(h.class.slots) == 1 {
		h.awaitClient()
	} else if h.since.Load() == 0 {
		h.since.Store(-monotonic())
	}
}

func (h *bufferSlot) park() {
	if h.parked.Load() == 0 {
		h.parked.Store(monotonic())
	}
}

func (h *bufferSlot) unpark() {
	if h.parked.Load() != 0 {
		h.parked.Store(0)
	}
}

func (h *bufferSlot) resume() {
	h.unpark()
	if h.since.Load() != 0 {
		h.since.Store(0)
		h.heard.Store(0)
	}
}

// exchange returns the slot that is held, and keeps one of class instead, which may be nil.
func (h *bufferSlot) exchange(class *bufferClass) {
	if h.class != nil {
		<-h.class.slots
		h.resume()
	}
	h.class, h.waited = class, false
}

// contended reports that another connection waits for the slot.
func (h *bufferSlot) contended() bool { return h.class != nil && h.class.waiting.Load() > 0 }

// fitBuffer grows or shrinks the read buffer within the budget, or empties it into the spool. The connection reads
// nothing while it waits for a slot, which slows its client down. If it reports false, the connection has been told
// why it ends.
func (c *conn) fitBuffer() bool {
	pool, pending := &c.server.buffers, c.w-c.r
	switch next := c.server.large.above(len(c.in)); {
	case c.spooling():
		if pending == len(c.in) && !c.divert() && !c.unspool(1, false) {
			return false
		}
	case c.slot.contended() && pending == 0:
		c.shrink()
	case next == nil || c.isStranger():
	case pending == len(c.in):
		if next.tryAcquire() {
			c.slot.exchange(next)
		} else if c.divert() {
			break
		} else if !c.awaitSlot(next, false) {
			return false
		}
		pool.grow(c.work)
	case len(c.in) == baseBuffer && c.w == baseBuffer && c.need > 0 && next.tryAcquire():
		// A pipeline of values has filled the buffer. A larger one lets more of them share a round trip and a sync.
		pool.grow(c.work)
		c.slot.exchange(next)
	}
	if c.slot.class != nil || c.spooling() {
		c.slot.awaitRequest()
		if c.spooling() || c.r < c.w {
			c.slot.heard.Store(monotonic())
		} else {
			c.slot.heard.Store(0)
		}
	}
	return true
}

// space returns where the next read goes. It ends with the current request if that is spooled, or while others wait
// for the buffer, so that the buffer becomes empty and can be passed on.
func (c *conn) space() []byte {
	if end := c.r + c.need; end > c.w && end < len(c.in) && (c.slot.contended() || c.spooling()) {
		return c.in[c.w:end]
	}
	return c.in[c.w:]
}

// awaitSlot exchanges the connection's slot for one of class. It fails only at shutdown, and then tells the client:
// slots go in order of arrival, and evictStalled keeps them moving.
func (c *conn) awaitSlot(class *bufferClass, complete bool) bool {
	c.slot.resume()
	class.waiting.Add(1)
	defer class.waiting.Add(-1)
	if !complete {
		c.server.large.blocked.Add(1)
		defer c.server.large.blocked.Add(-1)
	}
	stopping := c.owner.ctx.Done()
	var drained <-chan time.Time
	for {
		select {
		case class.slots <- struct{}{}:
			c.slot.exchange(class)
			c.slot.waited = true
			return true
		case <-stopping:
			stopping, drained = nil, time.After(c.server.opt.DrainTimeout)
		case <-drained:
			c.closeWith(causeShuttingDown, lineShuttingDown)
			return false
		}
	}
}

func (c *conn) openSession() {
	c.caller.Peer, c.caller.Client = c.socket.peerAddr(), c.client
	c.session = c.server.opt.Store.Open(session.Client{
		Caller: &c.caller, Abandoned: c.abandoned, InOrder: func() bool { return c.group.ordered },
		Noreply: func() bool { return c.group.noreply && !c.phase.late.Load() },
		Arrival: c.groupArrival, HiddenArrival: c.hiddenArrival,
		Nearest: c.unlessQuorumReads(c.nearest()), Closed: c.closed,
	})
}

// evictStalled closes the connections whose clients have left a large request incomplete, or a reply unread, for too
// long, if other requests are waiting for memory that this could free.
func (l *listening) evictStalled() {
	s := l.server
	if _, waiting := s.Buffers(); waiting == 0 && (s.opt.Starved == nil || !s.opt.Starved()) {
		return
	}
	now, blocked := monotonic(), s.large.blocked.Load() > 0
	l.each(func(c *conn) {
		since := c.slot.since.Load()
		if since < 0 && blocked {
			since = -since
		}
		if since > 0 && now-since >= int64(s.large.evictAfter) {
			c.evict()
		}
	})
}

// evict makes the connection end, because others need its memory. Any goroutine may call it.
func (c *conn) evict() {
	c.slot.evicted.Store(true)
	c.socket.interrupt()
}

// endSilentUpload closes the connection if its client has sent nothing of an incomplete large request for goneAfter,
// even if nobody waits: the request holds memory or disk space.
func (c *conn) endSilentUpload(now int64) {
	heard := c.slot.heard.Load()
	if heard != 0 && now-heard >= int64(goneAfter) && !c.slot.stalled.Swap(true) {
		c.socket.interruptRead()
	}
}
