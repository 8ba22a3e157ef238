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

// awaitStore runs Options.AwaitStart. The commands of one read share one wait, so that a pipeline is not held once for
// each. Nothing is read meanwhile, which bounds the memory of held commands.
func (c *conn) awaitStore() {
	if c.storeStarted || c.waitedForStore {
		return
	}
	c.hold.resume() // the client is not the one that stalls
	c.waitedForStore, c.storeStarted = c.server.opt.AwaitStart(c.owner.ctx)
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
	return slices.ContainsFunc(ops, func(op record.Op) bool { return op.Mutates() }) && c.abandoned()
}
