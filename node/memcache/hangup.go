package memcache

import (
	"errors"
	"os"
	"syscall"
	"time"

	"kai/node/rawio"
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

// resetOnClose selects between a reset and an orderly close. Connections start with a reset, so that the end of the
// process, even by SIGKILL, does not leave them half open.
func (c *conn) resetOnClose(on bool) {
	socket, ok := c.nc.(interface{ SetLinger(int) error })
	if !ok {
		return
	}
	seconds := -1
	if on {
		seconds = 0
	}
	_ = socket.SetLinger(seconds) // it fails only if the connection has ended
}

// readFor sets the read deadline. That fails only if the connection is closed, which the next read reports.
func (c *conn) readFor(d time.Duration) { _ = c.nc.SetReadDeadline(time.Now().Add(d)) }

// last serves a connection of a stopping server until it can be reset.
//
// The orderly close waits for a pause, because some libraries never complete a request that crosses it. A client that
// does not pause within lingerFor gets the reset in the place of a reply. A client that has used noreply gets only the
// reset too: a proxy might pass on the close without the reset, and then accept a write that it cannot deliver.
func (c *conn) last() {
	if c.source == nil {
		return
	}
	began := time.Now()
	for range lastFor / pausePoll {
		if !c.answerArrived() {
			return
		}
		if c.usesNoreply || c.late.Load() {
			break
		}
		if c.delivered(began, pauseFor) {
			c.endReplies()
			break
		}
		time.Sleep(pausePoll)
		c.noreplyOnly = time.Since(began) >= lingerFor
	}
	c.awaitDelivery()
}

// answerArrived answers what has arrived, and the request that is just arriving, whose client would otherwise never
// learn its outcome. A client that keeps sending may do so for lastFor, and a noreply pipeline is read until
// DrainTimeout. It reports whether the connection is then open and idle.
func (c *conn) answerArrived() (idle bool) {
	c.readFor(lastFor)
	err := c.source.Serve(func() rawio.Then {
		then := c.step()
		// Without a buffer nothing is left, not even behind a read that has filled it.
		if idle = c.work == nil; idle || c.late.Load() {
			return rawio.End
		}
		if c.usesNoreply {
			c.readFor(lastFor)
		}
		return then
	})
	if errors.Is(err, os.ErrDeadlineExceeded) && c.work != nil {
		c.closeWith(causeShuttingDown, lineShuttingDown)
	}
	return idle
}

// endReplies closes the sending side in order, and reports whether it could. The connection can still be read.
func (c *conn) endReplies() bool {
	if c.writeErr == nil {
		if c.tls != nil {
			c.tls.closeWrite()
		}
		c.writeErr = syscall.EPIPE // as the socket would report, so that survives also holds under TLS
	}
	half, ok := c.nc.(interface{ CloseWrite() error })
	c.halfClosed = ok && half.CloseWrite() == nil
	return c.halfClosed
}

// awaitDelivery sets c.resets once the client of an idle connection has had time to read its replies and any orderly
// close. Until then its sends succeed, so its noreply writes are still carried out. A command that has a reply ends
// the connection instead, because its client notices that.
func (c *conn) awaitDelivery() {
	c.noreplyOnly = true
	began := time.Now()
	heard := began
	for overdue := false; !c.late.Load() && (!overdue || c.work != nil && c.usesNoreply); {
		overdue = time.Since(began) >= lastFor
		c.readFor(deliveryPoll)
		err := c.source.Serve(func() rawio.Then {
			reads := c.caller.Reads
			then := c.step()
			switch {
			case then == rawio.End || c.work != nil:
			case c.caller.Reads != reads: // more may have arrived while those commands ran
				heard, then = time.Now(), rawio.Again
			case c.halfClosed && time.Since(began) < lingerFor: // libmemcached takes a close with a reset for a miss
			case !overdue && time.Since(heard) < deliveryPoll: // reset between bursts, if possible
			case c.delivered(began, lingerFor):
				c.resets, then = true, rawio.End
			}
			return then
		})
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return
		}
	}
	if c.work != nil {
		c.closeWith(causeShuttingDown, lineShuttingDown)
	}
}

// delivered reports whether the client's system has acknowledged all replies, and the last is at least minAge old.
// If the kernel cannot tell, the replies count as sent at the given time.
func (c *conn) delivered(latest time.Time, minAge time.Duration) bool {
	age, pending, known := lastSent(c.nc)
	if !known {
		age = time.Since(latest)
	}
	return !pending && age >= minAge
}

// abort sends the finished replies, and marks the connection to end in the place of the next. It ends with a reset,
// because some libraries wait forever for a reply after an orderly close.
func (c *conn) abort() {
	c.flush()
	c.closing, c.aborted = true, true
}

// hangUp precedes the close of the socket.
func (c *conn) hangUp() {
	if c.aborted && c.source != nil && c.writeErr == nil {
		for began := time.Now(); time.Since(began) < lastFor; time.Sleep(deliveryPoll) {
			if c.delivered(began, lingerFor) {
				return
			}
		}
	}
	if c.resets {
		return
	}
	if !c.linger() {
		c.resetOnClose(false)
	}
}

// linger lets the client read its last replies, which a close with unread input would destroy. It ends the sending
// side, and discards input until the client closes too. It reports true if the client has its replies and stays.
func (c *conn) linger() (stays bool) {
	if !c.endReplies() {
		return false
	}
	if !c.closing {
		return false // the client has closed, or the connection has failed
	}
	c.readFor(lingerFor)
	var discard [512]byte
	for n := 0; n < lingerBytes; {
		m, err := c.nc.Read(discard[:])
		if err != nil {
			_, pending, _ := lastSent(c.nc)
			return errors.Is(err, os.ErrDeadlineExceeded) && !pending
		}
		n += m
	}
	return false
}
