package memcache

import (
	"errors"
	"math"
	"os"
	"syscall"

	"kai/node/internal/base/rawio"
)

// serve answers requests until the client ends the connection, an error does, or Serve drains.
func (c *conn) serve() {
	defer c.close()
	ok := c.identify() && c.negotiate()
	if c.life.opened.Store(true); !ok {
		return
	}
	if c.client != nil || c.socket.tls != nil {
		c.publish()
	}
	var err error
	if c.socket.pollable() {
		err = c.socket.poll(c.step)
	} else {
		for err == nil {
			err = c.read()
		}
	}
	switch {
	case !errors.Is(err, os.ErrDeadlineExceeded):
	case c.isStranger() && c.access.expelled.Load():
		c.answerExpelled()
	case c.hold.evicted.Load():
		if c.work != nil {
			c.closeWith(causeClientStalled, lineEvicted)
		} else {
			c.countStall(err)
		}
	case c.hold.stalled.Load():
		line := lineUploadStalled
		if c.long != nil {
			line = lineGetStalled
		}
		if c.ready() { // the reply needs a buffer
			c.closeWith(causeClientStalled, line)
		}
	default: // drained
		c.last()
		c.life.on(eventClose)
	}
}

// step reads what is there and answers it.
//
// The buffer is taken when the descriptor is readable, so that an idle connection holds none. A read
// that has not filled it has read all there was, and the connection waits without another one; but
// for the client's end, which it may miss: see trust.
func (c *conn) step() rawio.Then {
	if !c.ready() {
		return rawio.End
	}
	now := monotonic()
	c.noteBusy(now)
	space, measureFrom := c.space(), c.expectInput(now)
	n, err := c.socket.receive(space)
	if err == syscall.EAGAIN {
		c.rest()
		return rawio.Wait
	}
	full := n == len(space)
	if err != nil {
		if errors.Is(err, errBacklog) {
			c.closeWith(causeOverloaded, lineBacklog)
		}
		c.countStall(err)
		return rawio.End
	}
	c.noteInput(measureFrom)
	if c.socket.tls != nil {
		c.chargeRecords()
	}
	if !c.waking.storeStarted {
		c.waking.readAt = monotonic()
	}
	if c.spooling() {
		if !c.answerSpooled(n) {
			return rawio.End
		}
	} else if !c.answer(n) {
		return rawio.End
	}
	if !rawio.ShortIsAll || full || c.socket.buffered() || !c.trust.wait() {
		return rawio.Again
	}
	c.rest()
	return rawio.Wait
}

// errDone ends a connection that has no descriptor, and nothing to say.
var errDone = errors.New("done")

// read is step for a connection without a descriptor. It holds its buffer while it waits.
func (c *conn) read() error {
	if !c.ready() {
		return errDone
	}
	n, err := c.socket.nc.Read(c.space())
	c.noteInput(math.MaxInt64) // only the kernel knows the age of input
	answer := c.answer
	if c.spooling() {
		answer = c.answerSpooled
	}
	if n > 0 && !answer(n) {
		return errDone
	}
	return err
}

// ready makes room for what is to be read. It reports false when a request is longer than any can be, or the
// server stopped while it waited for memory.
func (c *conn) ready() bool {
	if c.work == nil {
		if !c.waking.storeStarted {
			c.waking.waits = c.server.waits.Load()
		}
		c.takeWork()
	}
	if c.need > 0 || c.w == len(c.in) || c.hold.class != nil {
		if !c.fitBuffer() {
			return false
		}
	}
	if c.account != nil && c.hold.class == nil && !c.spooling() {
		c.awaitOwed()
	}
	if !c.server.buffers.room(c.work) {
		c.closeWith(causeLineTooLong, lineTooLong)
		return false
	}
	return true
}

// rest precedes a wait for the client. It gives the buffer back if no request is under way.
func (c *conn) rest() {
	c.arrival.idleSince = monotonic()
	if c.r == c.w && !c.spooling() && !c.socket.midRecord() {
		c.waking.queued = false
		c.presence.waited = 0
		c.putWork()
	} else {
		c.chargeBatch(0)
		c.hold.park()
	}
	c.noteIdle()
}

func (c *conn) putWork() {
	c.hold.exchange(nil)
	c.server.spool.truncate(&c.upload, 0)
	c.server.buffers.put(c.work)
	c.work = nil
	c.hold.unpark()
	c.setBusy(0)
}
