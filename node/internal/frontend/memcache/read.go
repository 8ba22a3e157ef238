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
	if c.phase.opened.Store(true); !ok {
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
	case c.slot.evicted.Load():
		if c.work != nil {
			c.closeWith(causeClientStalled, lineEvicted)
		} else {
			c.countStall(err)
		}
	case c.slot.stalled.Load():
		line := lineUploadStalled
		if c.long != nil {
			line = lineGetStalled
		}
		if c.ready() { // the reply needs a buffer
			c.closeWith(causeClientStalled, line)
		}
	default: // drained
		c.last()
		c.phase.on(eventClose)
	}
}

// step reads what is there and answers it.
//
// The buffer is taken when the descriptor is readable, so that an idle connection holds none. A read
// that has not filled it has read all there was, and the connection waits without another one; but
// for the client's end, which it may miss: see closeCheck.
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
	if !c.startup.storeStarted {
		c.startup.readAt = monotonic()
	}
	if c.spooling() {
		if !c.answerSpooled(n) {
			return rawio.End
		}
	} else if !c.answer(n) {
		return rawio.End
	}
	if !rawio.ShortIsAll || full || c.socket.buffered() || !c.closeCheck.wait() {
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
		if !c.startup.storeStarted {
			c.startup.waits = c.server.waits.Load()
		}
		c.takeWork()
	}
	if c.need > 0 || c.w == len(c.in) || c.slot.class != nil {
		if !c.fitBuffer() {
			return false
		}
	}
	if c.account != nil && c.slot.class == nil && !c.spooling() {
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
	c.input.idleSince = monotonic()
	if c.r == c.w && !c.spooling() && !c.socket.midRecord() {
		c.startup.queued = false
		c.imposed.waited = 0
		c.putWork()
	} else {
		c.chargeBatch(0)
		c.slot.park()
	}
	c.noteIdle()
}

func (c *conn) putWork() {
	c.slot.exchange(nil)
	c.server.spool.truncate(&c.upload, 0)
	c.server.buffers.put(c.work)
	c.work = nil
	c.slot.unpark()
	c.setBusy(0)
}
