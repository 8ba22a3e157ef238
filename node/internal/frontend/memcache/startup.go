package memcache

import (
	"time"
)

const (
	notApplied = "SERVER_ERROR unavailable (not applied): "

	detailLeft = "the client closed its connection while the node was starting"

	lineUnchecked = notApplied + "no quorum has confirmed this node's clock since it started\r\n"
)

// startupWait is a connection's state for a Store that is starting.
type startupWait struct {
	// number orders the connections by their acceptance. entered is true while it is in startOrder.undone.
	number  uint64
	entered bool

	storeStarted bool // Options.AwaitStart has reported the start, or is nil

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
// accepted in the order of their arrival, so the kernel is asked only until one is younger. Those of a Unix socket have
// no age, and count as older until the queue has been empty.
func (l *listening) noteQueued(c *conn) {
	if l.caughtUp || c.startup.storeStarted {
		return
	}
	if c.socket.isUnix() {
		l.caughtUp = l.shedder.queued() == 0
		c.startup.queued = c.socket.unread() > 0
		return
	}
	serving := time.Since(l.began)
	age, hasInput := c.socket.queuedFor()
	l.caughtUp = age < serving-queueTick
	c.startup.queued = hasInput && age > serving
}

// queueTick is the longest tick of the kernel's clock, and so the error of queuedFor.
const queueTick = 10 * time.Millisecond

// awaitStore runs Options.AwaitStart. The commands of one read share one wait, so that a pipeline is not held once for
// each. Nothing is read meanwhile, which bounds the memory of held commands.
func (c *conn) awaitStore() {
	if c.startup.storeStarted || c.imposed.waited&waitStart != 0 {
		return
	}
	c.slot.resume() // the client is not the one that stalls
	c.server.order.enter(c)
	waited, started := c.server.opt.AwaitStart(c.owner.ctx)
	c.startup.storeStarted = started
	if waited {
		c.server.waits.Add(1)
	} else if started {
		waited = c.startup.queued || c.startup.waits != c.server.waits.Load()
	}
	if waited {
		c.endWait(waitStart)
	}
	if c.imposed.closedIn&waitStart == 0 {
		c.server.order.admit(c)
	}
}

// leftBeforeRetry reports that the client has closed while its held noreply commands were retried, because the wait
// had ended before the Store started.
func (c *conn) leftBeforeRetry() bool {
	return !c.startup.storeStarted && c.imposed.waited&waitStart != 0 && c.closedDuring(waitStart)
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
