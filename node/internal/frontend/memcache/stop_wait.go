package memcache

import (
	"errors"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"kai/node/internal/replication/session"
	"kai/node/record"
)

// This file lets a stop wait for the input that has arrived, while the server still serves everybody.

// sendBuffers is how much input may still come from a client that has finished sending. Linux buffers up to 4 MiB,
// and a balancer adds two more buffers.
const sendBuffers = 32 << 20

// stopWait is a connection's progress through its input, for a stop that waits for it. The stop's goroutine uses the
// atomics. Times are by monotonic.
type stopWait struct {
	// progressAt is when the connection became busy, or last had a mutation decided. It is 0 while it is idle.
	progressAt atomic.Int64
	// awaitedSince is when a stop began to wait for the connection, or 0.
	awaitedSince atomic.Int64

	noreply atomic.Bool // features.noreply, as of the last read

	inBacklog bool // the stop waits for the socket's backlog, and for nothing behind it
	endless   bool // the client keeps sending, so it will notice the end of its connection
	cutOff    bool // the client can send nothing more, and the stop waits for all that it has sent

	leftCommands int32 // which were not carried out
}

// MarkInput marks the input that has arrived, for a stop that wants it carried out before Serve ends. pending reports
// whether waiting still helps. It ignores clients that do not read, and connections that have had no mutation decided
// for DrainTimeout. A client that keeps sending is cut off if it uses noreply; otherwise its further input is ignored.
func (s *Server) MarkInput() (pending func() bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.marked.Store(true)
	var marked []*conn
	for _, c := range s.conns {
		if c.socket.pollable() && (c.stopWait.progressAt.Load() != 0 || c.socket.unread() > 0) {
			c.stopWait.awaitedSince.CompareAndSwap(0, monotonic())
			marked = append(marked, c)
		}
	}
	return func() bool { return slices.ContainsFunc(marked, (*conn).worthAwaiting) }
}

// OnlyNoreply refuses all further writes that ask for a reply, so that a stop can finish noreply loads without
// acknowledging writes that it may have no time to save. The input of other connections is then no longer pending.
//
// If any client has used noreply, it also closes the listeners. A client that was cut off would otherwise connect
// again, and fill new buffers with writes for which no time is left.
func (s *Server) OnlyNoreply() {
	s.onlyNoreply.Store(true)
	select {
	case <-s.noreplyUsed:
		s.refuseNew()
	default:
	}
}

// NoreplyUsed is closed once any client has sent a noreply write. Such a client does not read errors, so Serve should
// end before the Store begins to refuse writes.
func (s *Server) NoreplyUsed() <-chan struct{} { return s.noreplyUsed }

// screenStopping is screenGone for OnlyNoreply.
//
//go:noinline
func (c *conn) screenStopping(b *batch) bool {
	if c.cutToDemand(b) != demandReply {
		return true
	}
	c.group.ordered = false
	session.Fail(b.results, "the node is shutting down; use another node")
	return false
}

func (a *stopWait) awaited() bool { return a.awaitedSince.Load() != 0 }

func (c *conn) worthAwaiting() bool {
	a, now := &c.stopWait, monotonic()
	blocked := c.slot.since.Load() // it may be negated
	if !a.awaited() || blocked != 0 && now-max(blocked, -blocked) > int64(lastFor) {
		return false
	}
	if c.server.onlyNoreply.Load() && !a.noreply.Load() {
		return false
	}
	progress := a.progressAt.Load()
	if progress == 0 { // the connection has yet to notice its input, or was marked just as it became idle
		return c.socket.unread() > 0 && now-a.awaitedSince.Load() < int64(c.server.opt.DrainTimeout)
	}
	return now-progress < int64(c.server.opt.DrainTimeout)
}

// noteResults follows a group. Reads are no progress, because a stop that cuts them loses nothing.
func (a *stopWait) noteResults(ops []record.Op, results []record.Result) {
	for i := range ops {
		if ops[i].Mutates() && outcomeOf(results[i].Status) < endUnavailable {
			a.progressAt.Store(monotonic())
			return
		}
	}
}

// noteIdle precedes a wait for input, and follows the close. A connection may wait without having found its socket
// empty, so an awaited one looks.
func (c *conn) noteIdle() {
	a := &c.stopWait
	if a.awaited() {
		if c.socket.unread() > 0 {
			return
		}
		if c.work != nil { // the rest of a request is probably on its way
			c.slot.awaitClient()
			return
		}
		a.inBacklog = false
		a.awaitedSince.Store(0)
	}
	a.progressAt.Store(0)
}

// noteBusy precedes a read. Most awaited connections soon become idle. Any other finds the end of its input.
func (c *conn) noteBusy(now int64) {
	a := &c.stopWait
	if a.progressAt.Load() == 0 {
		a.progressAt.Store(now)
	}
	if c.uses.noreply && !a.noreply.Load() {
		a.noreply.Store(true)
	}
	if !a.awaited() || a.cutOff {
		return
	}
	if !a.inBacklog && !a.endless && now-a.awaitedSince.Load() >= int64(lastFor) {
		c.slot.resume() // the client is not the one that stalls
		a.inBacklog, a.endless = true, !c.readToPause(lastFor)
		if a.endless && c.uses.noreply {
			c.cutOff()
			return
		}
	}
	// What was read ahead is awaited in either case: its client has seen those sends succeed.
	if (a.endless || a.inBacklog) && c.socket.backlog.left() == 0 {
		a.inBacklog = false
		a.awaitedSince.Store(0)
	}
}

// cutOff makes the client's next send fail, and keeps the input that has been received. Otherwise a noreply client
// would fill the buffers again while that input is carried out, and those writes would be lost without an error.
func (c *conn) cutOff() {
	c.stopWait.cutOff = true
	c.socket.writeErr = syscall.EPIPE // as the kernel would report; see conn.survives
	c.socket.disconnect()
}

// cutOffAfterFailure follows a failed attempt at a noreply write. A stopping node is unlikely to take the next write,
// so it cuts the client off: when the write has failed for good, or at once if Serve is ending.
func (c *conn) cutOffAfterFailure(forGood bool) {
	if c.server.marked.Load() && c.socket.pollable() && !c.stopWait.cutOff && (forGood || c.ownerEnds()) {
		c.readToPause(0)
		c.cutOff()
	}
}

// ownerEnds reports whether the Serve that has accepted the connection is ending.
func (c *conn) ownerEnds() bool { return c.owner != nil && c.owner.ctx.Err() != nil }

// readToPause moves input to the backlog, and reports whether the client has paused or closed within the given time.
// Behind a full receive buffer, a script that has exited looks the same as a client that never stops.
func (c *conn) readToPause(within time.Duration) bool {
	if c.socket.backlog == nil {
		c.socket.backlog = &backlog{spool: &c.server.spool, rest: make([]byte, 0, spoolBlock)}
	}
	b := c.socket.backlog
	limit := b.len() + c.socket.unread() + sendBuffers
	// Only sleeps count as time, so that a slow node does not blame its client.
	for slept, quiet := time.Duration(0), time.Duration(0); b.len() < limit; {
		if len(b.rest) == spoolBlock {
			if !b.spool.append(&b.front, b.rest) {
				return false
			}
			b.rest = b.rest[:0]
		}
		switch n, err := c.socket.source.Receive(b.rest[len(b.rest):spoolBlock]); {
		case err == nil:
			b.rest, quiet = b.rest[:len(b.rest)+n], 0
		case err != syscall.EAGAIN || quiet >= backlogQuiet:
			return true
		case slept-quiet >= within: // the socket is empty, so a reset now destroys no input
			return false
		default:
			time.Sleep(backlogPoll)
			slept, quiet = slept+backlogPoll, quiet+backlogPoll
		}
	}
	return false
}

// left returns the bytes that the connection has yet to receive. b may be nil.
func (b *backlog) left() int {
	if b == nil || b.failed {
		return 0
	}
	return b.len() - b.next
}

// noteUnanswered counts the commands with which a batch has ended. Before DrainTimeout, the client learns from the
// reset that those with a reply have failed.
func (c *conn) noteUnanswered(entries []entry) {
	for i := range entries {
		if entries[i].noreply || c.phase.late.Load() {
			c.stopWait.leftCommands++
		}
	}
}

// countLeft precedes the close, and adds the input that a stop has cut off to its report.
func (c *conn) countLeft() {
	if c.owner == nil || c.owner.ctx.Err() == nil && !c.server.marked.Load() {
		return
	}
	bytes := c.socket.unread() + c.socket.backlog.left()
	if c.work != nil {
		bytes += c.w - c.r + c.upload.len()
	}
	// An ordinary request that crosses the stop is no news: its client gets a reset, and repeats it.
	cut := c.uses.noreply || c.phase.late.Load() || errors.Is(c.socket.writeErr, os.ErrDeadlineExceeded)
	if cut && (bytes > 0 || c.stopWait.leftCommands > 0) {
		left := &c.owner.left
		left.connections.Add(1)
		left.commands.Add(int64(c.stopWait.leftCommands))
		left.bytes.Add(int64(bytes))
	}
}
