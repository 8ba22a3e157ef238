package memcache

import (
	"errors"
	"os"
	"time"

	"kai/node/internal/base/rawio"
)

// This file ends connections. After an orderly close, a client's next send still succeeds, so it would take a noreply
// write for done. A reset makes that send fail, but it destroys replies that are still on their way. A connection that
// the server ends is therefore reset, but only once its replies have been delivered.
//
// A client that watches its idle connections may take a reset for a failed server, and avoid that server for a long
// time. A stop therefore closes the sending side first. Such a client then closes too, and any other gets the reset.

const (
	// lastFor is how long a connection that is to end waits for the rest of what its client is sending.
	lastFor = time.Second
	// lingerFor is the time that a client gets to read its last replies. lingerBytes bounds the input that is discarded
	// meanwhile.
	lingerFor   = 200 * time.Millisecond
	lingerBytes = 1 << 20
	// deliveryPoll is the interval at which an idle connection of a stopping server is checked for its reset.
	deliveryPoll = 20 * time.Millisecond
	// pauseFor is the age of the last reply at which its client is no longer expected to follow it with a request.
	// pausePoll is the interval at which that is checked.
	pauseFor  = 20 * time.Millisecond
	pausePoll = 5 * time.Millisecond
)

// last serves a connection of a stopping server until it can be reset.
//
// The orderly close waits for a pause, because some libraries never complete a request that crosses it. A client that
// does not pause within lingerFor gets the reset in the place of a reply. A client that has used noreply gets only the
// reset too: a proxy might pass on the close without the reset, and then accept a write that it cannot deliver.
func (c *conn) last() {
	if !c.socket.pollable() {
		return
	}
	began := time.Now()
	for range lastFor / pausePoll {
		if !c.answerArrived() {
			return
		}
		if c.uses.noreply || c.phase.late.Load() {
			break
		}
		if c.socket.delivered(began, pauseFor) {
			c.socket.closeWrite()
			break
		}
		time.Sleep(pausePoll)
		if time.Since(began) >= lingerFor {
			c.phase.on(eventRestrict)
		}
	}
	c.awaitDelivery()
}

// answerArrived answers what has arrived, and the request that is just arriving, whose client would otherwise never
// learn its outcome. A client that keeps sending may do so for lastFor, and a noreply pipeline is read until
// DrainTimeout. It reports whether the connection is then open and idle.
func (c *conn) answerArrived() (idle bool) {
	c.socket.readFor(lastFor)
	err := c.socket.poll(func() rawio.Then {
		then := c.step()
		// Without a buffer nothing is left, not even behind a read that has filled it.
		if idle = c.work == nil; idle || c.phase.late.Load() {
			return rawio.End
		}
		if c.uses.noreply {
			c.socket.readFor(lastFor)
		}
		return then
	})
	if errors.Is(err, os.ErrDeadlineExceeded) && c.work != nil {
		c.closeWith(causeShuttingDown, lineShuttingDown)
	}
	return idle
}

// awaitDelivery moves an idle connection to stateDelivered once its client has had time to read its replies and any
// orderly close. Until then its sends succeed, so its noreply writes are still carried out. A command that has a reply
// ends the connection instead, because its client notices that.
func (c *conn) awaitDelivery() {
	c.phase.on(eventRestrict)
	began := time.Now()
	heard := began
	for overdue, sending := false, false; !c.phase.late.Load() && (!overdue || sending && c.uses.noreply); {
		if overdue { // a stream that stays ahead of the Store is cut off like marked input
			c.stopWait.awaitedSince.CompareAndSwap(0, monotonic())
		}
		overdue = time.Since(began) >= lastFor
		readsBefore := c.caller.Reads
		c.socket.readFor(deliveryPoll)
		err := c.socket.poll(func() rawio.Then {
			reads := c.caller.Reads
			then := c.step()
			switch {
			case then == rawio.End || c.work != nil:
			case c.caller.Reads != reads: // more may have arrived while those commands ran
				heard, then = time.Now(), rawio.Again
			case c.socket.halfClosed && time.Since(began) < lingerFor:
				// libmemcached takes a close with a reset for a miss.
			case !overdue && time.Since(heard) < deliveryPoll: // reset between bursts, if possible
			case c.socket.delivered(began, lingerFor):
				c.phase.on(eventDeliver)
				then = rawio.End
			}
			return then
		})
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return
		}
		sending = c.work != nil || c.caller.Reads != readsBefore || c.socket.unread() > 0
	}
	if c.work != nil {
		c.closeWith(causeShuttingDown, lineShuttingDown)
	}
}

// abort sends the finished replies, and marks the connection to end in the place of the next. It ends with a reset,
// because some libraries wait forever for a reply after an orderly close.
func (c *conn) abort() {
	c.flush()
	c.phase.on(eventAbort)
}

// hangUp precedes the close of the socket, which is a reset unless hangUp makes it an orderly one.
func (c *conn) hangUp() {
	state := c.phase.state
	// An expelled stranger of the binary protocol was aborted, because it cannot be sent an error.
	aborted := state == stateAborted || state == stateExpelled && c.protocol == protocolBinary
	unwanted := c.slot.evicted.Load() && c.socket.unsent() > 0 // only a reset frees those replies
	if state == stateDelivered || unwanted || aborted && c.awaitLastReply() {
		return
	}
	// A connection that is not ending has failed, or its client has closed it.
	lingers := c.phase.ending() && state != stateExpelled
	if c.socket.closeWrite() && lingers && c.socket.linger() {
		return
	}
	c.socket.resetOnClose(false)
}

// awaitLastReply waits until a reset would destroy no reply, and reports false if that does not happen in time.
func (c *conn) awaitLastReply() bool {
	if !c.socket.pollable() || c.socket.writeErr != nil {
		return false
	}
	for began := time.Now(); time.Since(began) < lastFor; time.Sleep(deliveryPoll) {
		if c.socket.delivered(began, lingerFor) {
			return true
		}
	}
	return false
}
