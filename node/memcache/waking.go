package memcache

import (
	"slices"

	"kai/node/record"
)

const (
	detailLeft = "the client closed its connection while the node was starting"
	lineLeft   = "SERVER_ERROR unavailable (not applied): " + detailLeft + "\r\n"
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

// leftWhileHeld reports that a group has mutations whose client has given up during awaitStore. All held commands are
// released together, so such a mutation could overwrite a later one that its client has sent on a new connection.
//
//go:noinline
func (c *conn) leftWhileHeld(ops []record.Op) bool {
	return slices.ContainsFunc(ops, func(op record.Op) bool { return op.Mutates() }) && c.abandoned()
}
