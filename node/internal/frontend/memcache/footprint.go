package memcache

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"
	"unsafe"

	"kai/node/record"
)

// This file keeps the memory of all connections within Options.ConnectionBytes. See "Memory" in DESIGN.md.

// Estimates of the memory that a connection causes outside this package.
const (
	openBytes      = 10 << 10 // its stack, its state and its session
	tlsBytes       = 6 << 10  // the state of TLS, without the buffer for records
	handshakeBytes = 48 << 10
	stackBytes     = 8 << 10  // by which the stack grows during a request
	commandBytes   = 2 << 10  // the Store's state for one operation
	smallValue     = 4 << 10  // a value that the Store does not meter
	unmeteredBytes = 64 << 10 // larger values that a session may hold without a reservation
)

const (
	// leanBatch is the number of commands that a batch may have however short memory is.
	leanBatch = 4
	// firstBatchBytes is charged until a connection has parsed its first batch. It is what such a batch can keep while
	// its client does not read.
	firstBatchBytes = leanBatch*(commandBytes+smallValue) + 3*leanReplies
	// leanReplies takes the place of flushAt while memory is short.
	leanReplies = 8 << 10
	// unsentStep is how much a connection writes before it asks the kernel for what is still unsent. It is also what a
	// throttled socket accepts beyond that.
	unsentStep = 16 << 10
	// stalledAfter is how long a client may hold memory without reading or completing its request, while others wait.
	stalledAfter = 2 * time.Second
)

// memory is the budget of a server's connections. All sizes are in bytes.
type memory struct {
	total int64 // 0 means no bound
	// open is what connections hold even while idle, busy what they hold for requests, and unsent the replies that
	// wait in the kernel.
	open, busy, unsent atomic.Int64

	waiting      atomic.Int32
	turn         chan struct{} // capacity 1; held by the first of the waiting connections
	freed        chan struct{} // capacity 1; wakes that connection
	stalledAfter time.Duration
}

// footprint is a connection's part of memory.
type footprint struct {
	open    int32
	written int32 // since unsent was measured

	// The sweep uses these too. unsentSince is when unsent was last 0, by monotonic.
	busy, unsent atomic.Int32
	unsentSince  atomic.Int64
	throttled    atomic.Bool
	// waits is set in awaitMemory, and dropped by dropInput.
	waits, dropped atomic.Bool
}

func (m *memory) init(total int64) {
	m.total, m.stalledAfter = total, stalledAfter
	m.turn, m.freed = make(chan struct{}, 1), make(chan struct{}, 1)
}

// busyLimit leaves a part for requests however many connections are open.
func (m *memory) busyLimit() int64 { return max(m.total-m.open.Load(), m.total/4) }

// full reports that no further connection fits.
func (m *memory) full() bool { return m.total > 0 && m.open.Load()+openBytes > m.total }

// nearlyFull reports that the remaining room is kept for new connections.
func (m *memory) nearlyFull() bool { return m.total > 0 && m.open.Load() > m.total/8*7 }

// crowded reports that so many connections are open that they must keep no values while they are idle.
func (m *memory) crowded() bool { return m.total > 0 && m.open.Load() > m.total/16 }

// short reports that, with more bytes in use, connections should work in small steps.
func (m *memory) short(more int) bool {
	return m.total > 0 && m.busy.Load()+int64(more) > m.busyLimit()/4*3
}

// throttles reports that sockets should accept few unsent bytes.
func (m *memory) throttles() bool { return m.unsent.Load() > m.total/4 }

// admit charges bytes if a connection may begin a request. The test and the charge are one step, because the garbage
// collector can hold up any number of connections at their next allocation. Nothing measures unsent during a stop.
func (m *memory) admit(bytes int64, stopping bool) bool {
	for stopping || m.unsent.Load() < m.total/2 {
		busy := m.busy.Load()
		if busy >= m.busyLimit() {
			break
		}
		if m.busy.CompareAndSwap(busy, busy+bytes) {
			return true
		}
	}
	return false
}

func (m *memory) wake() {
	if m.waiting.Load() > 0 {
		select {
		case m.freed <- struct{}{}:
		default:
		}
	}
}

// awaitMemory waits until the connection may begin a request or a handshake, and charges it that many bytes. A waiting
// connection holds no busy memory, so waits cannot deadlock. Its input stays in the kernel. waitedFrom is when a wait
// began, by monotonic, or 0.
func (c *conn) awaitMemory(bytes int) (waitedFrom int64) {
	m, f := &c.server.memory, &c.footprint
	if m.total == 0 {
		return 0
	}
	if m.waiting.Load() > 0 || !m.admit(int64(bytes), false) {
		waitedFrom = monotonic()
		f.waits.Store(true)
		m.waiting.Add(1)
		m.turn <- struct{}{}
		for stopping := c.owner.ctx.Done(); !m.admit(int64(bytes), c.owner.ctx.Err() != nil); {
			select {
			case <-m.freed:
			case <-stopping:
				stopping = nil
			}
		}
		m.waiting.Add(-1)
		f.waits.Store(false)
		<-m.turn
		c.input.idleSince = 0 // the age of the input is measured, but is not the node's lag
	}
	f.busy.Add(int32(bytes))
	return waitedFrom
}

// setBusy replaces what the connection is charged for its requests.
func (c *conn) setBusy(bytes int) {
	m, f := &c.server.memory, &c.footprint
	more := int64(bytes) - int64(f.busy.Load())
	if m.total == 0 || more == 0 {
		return
	}
	f.busy.Store(int32(bytes))
	if m.busy.Add(more); more < 0 {
		m.wake()
	}
}

// setOpen replaces what the connection is charged while it is idle.
func (c *conn) setOpen(bytes int) {
	c.server.memory.open.Add(int64(bytes) - int64(c.footprint.open))
	c.footprint.open = int32(bytes)
}

// workBytes returns the size of c.work, and of the other buffers of a request that have no budget of their own.
func (c *conn) workBytes() int {
	const each = int(unsafe.Sizeof(record.Op{}) + unsafe.Sizeof(record.Result{}))
	n := stackBytes + int(unsafe.Sizeof(work{})) + cap(c.out) + cap(c.entries)*int(unsafe.Sizeof(entry{})) +
		(cap(c.ops)+cap(c.subset.ops))*each
	if c.long != nil || c.socket.backlog != nil {
		n += spoolBlock
	}
	return n
}

// takeWork waits for memory, and gives the connection its buffers. While memory is short, they lose what earlier
// requests have grown.
func (c *conn) takeWork() {
	waitedFrom := c.awaitMemory(stackBytes + int(unsafe.Sizeof(work{})) + firstBatchBytes)
	w := c.server.buffers.get()
	if c.server.memory.short(0) && (cap(w.out) > 2*leanReplies || cap(w.entries) > 4*leanBatch) {
		w.out, w.entries, w.ops, w.results, w.subset = nil, nil, nil, nil, subset{}
	}
	if waitedFrom != 0 && monotonic()-waitedFrom >= int64(lookEvery) { // for this connection, that was a pause
		w.earliest = waitedFrom
	}
	c.work = w
	c.chargeBatch(firstBatchBytes)
}

// storeBytes estimates what the Store will hold for the batch that is being parsed.
func (c *conn) storeBytes() int {
	return len(c.entries)*commandBytes + c.gets*smallValue + min(c.gets, 1)*unmeteredBytes
}

// batchMayGrow reports whether the batch that is being parsed may take another command.
func (c *conn) batchMayGrow() bool {
	n := len(c.entries)
	return n < maxBatch && (n == 0 || n%leanBatch != 0 || !c.server.memory.short(c.storeBytes()-c.reserved))
}

func (c *conn) chargeBatch(bytes int) {
	c.reserved = bytes
	c.setBusy(c.workBytes() + bytes)
}

// chargeResults replaces the estimate of a batch by the size of its values, so that a client that reads slowly keeps
// others waiting no more than it must.
func (c *conn) chargeResults(results []record.Result) {
	values := 0
	for i := range results {
		values += len(results[i].Value)
	}
	c.chargeBatch(min(len(c.entries)*commandBytes+values, c.storeBytes()))
}

// chargeRecords follows a read under TLS. crypto/tls keeps a buffer for the largest record for as long as the
// connection lives, so a connection whose buffer does not fit is ended at its next pause, as by a stop.
func (c *conn) chargeRecords() {
	m, bytes := &c.server.memory, openBytes+tlsBytes+3*max(c.socket.tls.records.largest-smallValue/2, 0)
	if m.total == 0 || bytes <= int(c.footprint.open) {
		return
	}
	if c.setOpen(bytes); bytes > openBytes+tlsBytes && m.nearlyFull() && !c.phase.noreplyOnly() {
		c.refused(causeTooManyConnections, "a TLS connection is closed to free its buffer", false)
		c.socket.interruptRead()
	}
}

// beforeWrite precedes a write of that many bytes, which may have to wait for the client.
func (c *conn) beforeWrite(bytes int) {
	m, f := &c.server.memory, &c.footprint
	if m.total == 0 {
		return
	}
	if m.throttles() && !f.throttled.Swap(true) {
		c.socket.limitUnsent(true)
	}
	if bytes < leanReplies || c.work == nil {
		return
	}
	held := c.workBytes() + c.reserved
	if layer := c.socket.tls; layer != nil {
		if held += 2 * maxRecord; !m.short(0) {
			held += ciphertextBytes
		}
		layer.recordByRecord = m.short(0)
	}
	c.setBusy(held)
}

// afterWrite counts the replies that the kernel still holds, which a memory cgroup charges to the process.
func (c *conn) afterWrite(bytes int) {
	if f := &c.footprint; c.server.memory.total > 0 {
		if f.written += int32(bytes); f.written >= unsentStep {
			f.written = 0
			c.setUnsent(c.socket.unsent())
		}
	}
}

// setUnsent may be called by the sweep too.
func (c *conn) setUnsent(bytes int) {
	f := &c.footprint
	before := int64(f.unsent.Swap(int32(bytes)))
	if before == 0 && bytes > 0 {
		f.unsentSince.Store(monotonic())
	}
	if before != int64(bytes) {
		c.server.memory.unsent.Add(int64(bytes) - before)
	}
}

// releaseMemory follows the connection's removal from the server, so the sweep no longer sees it.
func (c *conn) releaseMemory() {
	c.setUnsent(0)
	c.setOpen(0)
	c.setBusy(0)
	c.server.memory.wake()
}

// stalledSince returns when the connection began to hold memory for a client that neither reads nor sends, or 0.
func (c *conn) stalledSince() int64 {
	if c.footprint.unsent.Load() > 0 {
		return c.footprint.unsentSince.Load()
	}
	if parked := c.slot.parked.Load(); parked != 0 && c.socket.unread() == 0 {
		return parked
	}
	return max(c.slot.since.Load(), 0)
}

// reviewMemory measures the unsent replies again. While connections wait for memory, it also closes those whose
// clients have stalled for the longest time, until an eighth of the budget is freed.
func (l *listening) reviewMemory(now int64) {
	m := &l.server.memory
	if m.total == 0 {
		return
	}
	type candidate struct {
		*conn
		since int64
	}
	var stalled []candidate
	throttles, needed := m.throttles(), m.waiting.Load() > 0
	l.each(func(c *conn) {
		f := &c.footprint
		if c.slot.evicted.Load() { // it may wait for memory itself, and could then not end
			c.setUnsent(0)
			return
		}
		if f.unsent.Load() > 0 || c.slot.since.Load() > 0 {
			c.setUnsent(c.socket.unsent())
		}
		if !throttles && f.throttled.Load() {
			c.socket.limitUnsent(false)
			f.throttled.Store(false)
		}
		if needed {
			if since := c.stalledSince(); since != 0 && now-since >= int64(m.stalledAfter) {
				stalled = append(stalled, candidate{c, since})
			}
		}
	})
	slices.SortFunc(stalled, func(a, b candidate) int { return cmp.Compare(a.since, b.since) })
	for left := m.total / 8; left > 0 && len(stalled) > 0; stalled = stalled[1:] {
		c := stalled[0]
		left -= int64(c.footprint.busy.Load()) + int64(c.footprint.unsent.Load())
		c.evict()
	}
	if needed || m.unsent.Load() > 0 {
		l.dropInput(now)
	}
	m.wake()
}

// dropInput is the last resort when the kernel's socket buffers are about to get the process killed. It resets the
// connections that have the most unread input, among those that wait for memory or for a client that does not read.
// Nothing less frees that input, and a kill would lose it too.
func (l *listening) dropInput(now int64) {
	s := l.server
	if s.opt.SocketExcess == nil {
		return
	}
	excess := s.opt.SocketExcess()
	if excess <= 0 {
		return
	}
	type candidate struct {
		*conn
		unread int
	}
	var largest []candidate
	l.each(func(c *conn) {
		since := c.stalledSince()
		idle := c.footprint.waits.Load() || since != 0 && now-since >= int64(s.memory.stalledAfter)
		if !idle || c.socket.isUnix() { // the sender pays for the input of a Unix socket
			return
		}
		if n := c.socket.unread(); n >= baseBuffer {
			largest = append(largest, candidate{c, n})
		}
	})
	slices.SortFunc(largest, func(a, b candidate) int { return cmp.Compare(b.unread, a.unread) })
	for ; excess > 0 && len(largest) > 0; largest = largest[1:] {
		c := largest[0]
		excess -= int64(c.unread)
		c.footprint.dropped.Store(true)
		c.socket.disconnect()
	}
}
