package memcache

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxFirstTurns bounds how long a connected client waits for the commands of all that have left, and how long one
	// that has left waits for those of each earlier one.
	maxFirstTurns = 5 * time.Second
	turnPoll      = time.Millisecond
	// allConnections is above the number of any connection.
	allConnections = ^uint64(0)
)

// startOrder runs the noreply commands of clients that have left during the Store's start before those of any client
// that is still connected, and in the order of their connections. They then cannot overwrite a later write. A script
// that wakes a node, sends such a command and exits has no other way to learn of a refusal.
type startOrder struct {
	accepted atomic.Uint64
	// over is set, under applying, before the first command of a connected client is tried.
	over     atomic.Bool
	applying sync.Mutex

	mu sync.Mutex
	// undone has the numbers of the connections that wait for the Store, or have left and are still being served.
	undone []uint64
}

func (o *startOrder) enter(c *conn) {
	if o.over.Load() {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if i, found := slices.BinarySearch(o.undone, c.startup.number); !found {
		o.undone, c.startup.entered = slices.Insert(o.undone, i, c.startup.number), true
	}
}

func (o *startOrder) leave(c *conn) {
	if !c.startup.entered {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if i, found := slices.BinarySearch(o.undone, c.startup.number); found {
		o.undone, c.startup.entered = slices.Delete(o.undone, i, i+1), false
	}
}

// awaitEarlier waits for the connections whose number is below limit, and reports whether they are done.
func (o *startOrder) awaitEarlier(c *conn, limit uint64) bool {
	var first uint64
	for began := time.Now(); !o.over.Load(); time.Sleep(turnPoll) {
		o.mu.Lock()
		done := len(o.undone) == 0 || o.undone[0] >= limit
		if !done && limit != allConnections && o.undone[0] != first {
			first, began = o.undone[0], time.Now()
		}
		o.mu.Unlock()
		if done {
			return true
		}
		if time.Since(began) > maxFirstTurns || c.owner.ctx.Err() != nil {
			break
		}
	}
	return false
}

// admit returns when a client that is still connected may be served.
func (o *startOrder) admit(c *conn) {
	if o.leave(c); o.over.Load() {
		return
	}
	if c.startup.storeStarted { // otherwise the others are still held, and the command is about to fail
		o.awaitEarlier(c, allConnections)
	}
	o.applying.Lock()
	defer o.applying.Unlock()
	o.over.Store(true)
}

// takeTurn reports whether a client that has left may still have noreply commands applied. If so, the caller applies
// them and calls endTurn.
func (c *conn) takeTurn() bool {
	o, shared := &c.server.order, c.server.opt.Shared
	switch {
	case !c.startup.storeStarted || c.socket.backlogFailed():
		return false
	case shared != nil && shared(): // the later write may have gone through another server
		return false
	case !o.awaitEarlier(c, c.startup.number):
		return false
	}
	if o.applying.Lock(); o.over.Load() {
		o.applying.Unlock()
		return false
	}
	return true
}

func (c *conn) endTurn() { c.server.order.applying.Unlock() }
