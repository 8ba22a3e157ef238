package memcache

import (
	"math"
	"time"

	"kai/node/internal/frontend/users"
	"kai/node/record"
)

// A command over its user's rate waits in the user's queue, in which each connection has at most one place. What ends
// that wait early depends on the command:
//
//	                          the wait would exceed   the client has closed
//	                          the request timeout     its connection
//	noreply, quiet mutation   waits                   runs at once, and the user repays the tokens
//	quiet get, later key      waits                   waits while replies can be delivered
//	any other                 is refused              is refused
//
// A client that closes after a noreply command considers it done. Dropping the command would lose it, and pacing it
// would let it overwrite what the client writes next on another connection.

const (
	lineUserRate = notApplied + "the user has exceeded its requests per second\r\n"

	// closePoll is how often a waiting connection looks for its client's close.
	closePoll = 50 * time.Millisecond
	unbounded = time.Duration(math.MaxInt64)
)

// pacing is a connection's state for its user's rate.
type pacing struct {
	// owed counts the commands that ran without a token because others needed the connection's large buffer.
	owed int
	// servedAt is, by monotonic, when a wait saw the client's close or a reply was written afterwards. It is 0 before.
	servedAt int64
}

// waitEnd is the reason why a wait for the rate ended.
type waitEnd uint8

const (
	waitGranted waitEnd = iota
	waitTooLong
	waitClosed
	waitContended
)

// withinRate waits until the user may make another request. It reports false if it has refused op instead.
func (c *conn) withinRate(rate *users.Rate, op *record.Op, e *entry) bool {
	p := &c.access.pacing
	if c.imposed.closedIn&waitRate == 0 {
		taken, more := rate.Take()
		if !more {
			c.endBatch() // the commands of a batch must not wait for the token of a later one
		}
		if taken {
			return true
		}
	}
	laterKey := (e.form == formValue || e.form == formValueCAS) && !e.first
	patient := e.noreply || e.quiet || laterKey
	bound, gone := c.server.opt.RequestTimeout, c.clientClosed
	if patient {
		bound = unbounded
	}
	if patient && !e.noreply {
		gone = c.readerGone
	}
	switch end := c.awaitToken(rate, bound, gone); {
	case end == waitGranted:
	case end == waitContended:
		p.owed++
	case e.noreply:
		c.borrow(rate)
	case laterKey && len(c.entries) > 0:
		c.endBatch() // an earlier key may fail, and a retrieval has only one error line; the next key is refused
	default:
		c.get.active = false
		c.refuseOp(lineUserRate, op, e)
		return false
	}
	return true
}

// endBatch makes the current command the last of its batch.
func (c *conn) endBatch() { c.gets = maxBatch }

// awaitToken waits in the user's queue. A stop of the server lifts the limit.
func (c *conn) awaitToken(rate *users.Rate, bound time.Duration, gone func() bool) waitEnd {
	if gone() {
		return waitClosed
	}
	c.endBatch()
	c.flush() // earlier replies need not wait; a failure is reported again by the next write
	c.releaseValues()
	place := rate.Join(bound)
	if place == nil {
		return waitTooLong
	}
	defer place.Leave()
	for !place.Take() && c.access.ctx.Err() == nil && !c.stopWait.awaited() {
		if c.slot.contended() {
			return waitContended
		}
		c.slot.resume() // the client is not the one that stalls
		if place.Sleep(closePoll); gone() {
			return waitClosed
		}
	}
	return waitGranted
}

// clientClosed reports whether the client has closed its connection, or at least its sending half.
func (c *conn) clientClosed() bool {
	closed := c.closedDuring(waitRate)
	if p := &c.access.pacing; closed && p.servedAt == 0 {
		p.servedAt = monotonic()
	}
	return closed
}

// readerGone reports that nobody seems to read the replies. A client that has closed only its sending half, as nc does,
// still reads. The two look the same until a reply is written, and misses write nothing, so that needs a time limit.
func (c *conn) readerGone() bool {
	return c.clientClosed() &&
		(c.socket.writeErr != nil || monotonic()-c.access.pacing.servedAt > int64(c.server.opt.RequestTimeout))
}

// borrow counts a command that runs without a token. The debt is bounded so that it gets no other command refused.
func (c *conn) borrow(rate *users.Rate) { rate.Borrow(c.server.opt.RequestTimeout / 2) }

// awaitDebt delays the reply to a login until the user's debt is repaid. Nothing else slows down a client that
// connects, sends noreply commands and closes.
func (c *conn) awaitDebt() {
	if rate := c.access.login.User.Rate; rate != nil {
		time.Sleep(rate.Debt())
	}
}

// awaitOwed makes up for the waits that the connection skipped in order to pass on its large buffer.
func (c *conn) awaitOwed() {
	for p := &c.access.pacing; p.owed > 0; p.owed-- {
		rate := c.access.login.User.Rate
		if rate != nil && c.awaitToken(rate, unbounded, c.clientClosed) != waitGranted {
			c.borrow(rate)
		}
	}
}
