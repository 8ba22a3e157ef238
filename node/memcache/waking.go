package memcache

import (
	"slices"
	"time"

	"kai/node/record"
)

const (
	notApplied = "SERVER_ERROR unavailable (not applied): "

	detailLeft = "the client closed its connection while the node was starting"

	lineUnchecked = notApplied + "no quorum has confirmed this node's clock since it started\r\n"
)

// waitFlags is what a connection remembers of awaitStore. It is zero for ordinary requests.
type waitFlags uint8

const (
	// readWasHeld means that the commands of the current read have waited.
	readWasHeld waitFlags = 1 << iota
	// closedDuringWait is final: whatever the connection still delivers was sent before the wait ended.
	// It is also set if a close cannot be ruled out; see backlog.failed.
	closedDuringWait
)

// waking is a connection's state for a Store that is starting.
type waking struct {
	storeStarted bool // Options.AwaitStart has reported the start, or is nil
	wait         waitFlags

	// number orders the connections by their acceptance. entered is true while it is in startOrder.undone.
	number  uint64
	entered bool

	// The other fields show whether input has waited for the Store elsewhere than in awaitStore. They are kept up to
	// date only until storeStarted.

	// queued means that the input waited in the listener's backlog before the server accepted connections.
	queued bool
	// waits is Server.waits when the connection was last idle. If a wait has ended since, the input may have been
	// delayed by a held connection, for example because that one had the only large buffer.
	waits uint32
	// readAt is when the socket was last read, by monotonic.
	readAt int64
}

// noteQueued marks a new connection whose input is older than Serve, as after a socket activation. Connections are
// accepted in the order of their arrival, so the kernel is asked only until one is younger.
func (l *listening) noteQueued(c *conn) {
	if l.caughtUp || c.waking.storeStarted {
		return
	}
	serving := time.Since(l.began)
	age, hasInput := c.socket.queuedFor()
	l.caughtUp = age < serving-queueTick
	c.waking.queued = hasInput && age > serving
}

// queueTick is the longest tick of the kernel's clock, and so the error of queuedFor.
const queueTick = 10 * time.Millisecond

// awaitStore runs Options.AwaitStart. The commands of one read share one wait, so that a pipeline is not held once for
// each. Nothing is read meanwhile, which bounds the memory of held commands.
func (c *conn) awaitStore() {
	if c.waking.storeStarted || c.waking.wait&readWasHeld != 0 {
		return
	}
	c.hold.resume() // the client is not the one that stalls
	c.server.order.enter(c)
	waited, started := c.server.opt.AwaitStart(c.owner.ctx)
	c.waking.storeStarted = started
	if waited {
		c.server.waits.Add(1)
	} else if started {
		waited = c.waking.queued || c.waking.waits != c.server.waits.Load()
	}
	if waited {
		c.waking.wait |= readWasHeld
		c.lookForClose()
	}
	if c.waking.wait&closedDuringWait == 0 {
		c.server.order.admit(c)
	}
}

// lookForClose ends a wait for the Store, and reports whether the client has closed its connection by then.
func (c *conn) lookForClose() bool {
	w := &c.waking
	if w.wait&closedDuringWait == 0 && c.socket.pollable() && (c.socket.peerClosed() || c.readBacklog()) {
		w.wait |= closedDuringWait
	}
	return w.wait&closedDuringWait != 0
}

// leftBeforeRetry reports that the client has closed while its held noreply commands were retried, because the wait
// had ended before the Store started.
func (c *conn) leftBeforeRetry() bool {
	return !c.waking.storeStarted && c.waking.wait&readWasHeld != 0 && c.lookForClose()
}

// whyLeft returns the detail with which a mutation is refused if clientLeft.
func (c *conn) whyLeft() string {
	if c.socket.backlogFailed() {
		return detailBacklog
	}
	return detailLeft
}

// awaitClock precedes the conversion of an exptime, and returns a fault if Options.Now may still be wrong. The Store
// cannot make this check: by the time a held or retried command reaches it, the clock may have been corrected.
func (c *conn) awaitClock() (fault string) {
	if c.blockPending {
		return ""
	}
	c.awaitStore()
	if checked := c.server.opt.NowChecked; checked != nil && !checked() {
		return lineUnchecked
	}
	return ""
}

// leftWhileHeld reports that a group has mutations whose client has given up during awaitStore. All held commands are
// released together, so such a mutation could overwrite a later one that its client has sent on a new connection.
//
//go:noinline
func (c *conn) leftWhileHeld(ops []record.Op) bool {
	return slices.ContainsFunc(ops, func(op record.Op) bool { return op.Mutates() }) && c.clientLeft()
}

// clientLeft reports whether the client closed during awaitStore, or has abandoned the commands that were held. It is
// false for the later commands of a client that closes its sending half after the wait.
func (c *conn) clientLeft() bool {
	return c.waking.wait&closedDuringWait != 0 || c.waking.wait&readWasHeld != 0 && c.abandoned()
}
