package memcache

import (
	"slices"

	"kai/node/record"
)

const (
	detailLeft = "the client closed its connection while the node was starting"
	lineLeft   = "SERVER_ERROR unavailable (not applied): " + detailLeft + "\r\n"

	lineUnchecked = "SERVER_ERROR unavailable (not applied): " +
		"no quorum has confirmed this node's clock since it started\r\n"
)

// waitFlags is what a connection remembers of awaitStore. It is zero for ordinary requests.
type waitFlags uint8

const (
	// readWasHeld means that the commands of the current read have waited.
	readWasHeld waitFlags = 1 << iota
	// closedDuringWait is final: whatever the connection still delivers was sent before the wait ended.
	closedDuringWait
)

// awaitStore runs Options.AwaitStart. The commands of one read share one wait, so that a pipeline is not held once for
// each. Nothing is read meanwhile, which bounds the memory of held commands.
func (c *conn) awaitStore() {
	if c.storeStarted || c.wait&readWasHeld != 0 {
		return
	}
	c.hold.resume() // the client is not the one that stalls
	var waited bool
	if waited, c.storeStarted = c.server.opt.AwaitStart(c.owner.ctx); !waited {
		return
	}
	c.wait |= readWasHeld
	if c.source != nil && c.source.PeerClosed() {
		c.wait |= closedDuringWait
	}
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
	return c.wait&closedDuringWait != 0 || c.wait&readWasHeld != 0 && c.abandoned()
}
