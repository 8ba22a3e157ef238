package memcache

import (
	"time"

	"kai/node/internal/security/users"
	"kai/node/record"
)

const (
	lineUserRate    = "SERVER_ERROR unavailable (not applied): the user has exceeded its requests per second\r\n"
	lineUserStorage = "SERVER_ERROR unavailable (not applied): the user has reached its storage limit; " +
		"delete keys or raise the limit\r\n"
)

// withinLimits reports whether the user's limits allow op, and refuses it otherwise. Some wait for the rate instead:
// a refusal would lose a quiet mutation, and would fail every retrieval of more keys than the limit.
func (c *conn) withinLimits(op *record.Op, e *entry) bool {
	switch u := c.access.login.User; {
	case stores(op) && u.Full():
		c.refuseOp(lineUserStorage, op, e)
		return false
	case u.Rate == nil || u.Rate.Allow():
	case e.noreply || e.quiet || e.form == formValue || e.form == formValueCAS:
		c.awaitRate(u)
	default:
		c.refuseOp(lineUserRate, op, e)
		return false
	}
	c.access.requests++
	return true
}

// stores reports whether op may create or change a value.
func stores(op *record.Op) bool {
	switch op.Kind {
	case record.Get, record.GetAndTouch, record.Touch, record.Delete:
		return op.Mode&record.Vivify != 0
	}
	return true
}

// awaitRate waits until the user may make another request, and ends the batch so that it holds at most one wait.
func (c *conn) awaitRate(u *users.User) {
	c.flush() // earlier replies need not wait; a failure is reported again by the next write
	c.releaseValues()
	c.access.due = monotonic() + int64(u.Rate.Reserve().Delay())
	c.awaitDue()
	c.gets = maxBatch
}

// awaitDue sleeps until the connection's requests are within the rate, or the server stops. It returns early if others
// need the connection's large buffer; ready sleeps for the rest once that is passed on.
func (c *conn) awaitDue() {
	for a := c.access; a.due != 0 && !c.hold.contended(); {
		left := time.Duration(a.due - monotonic())
		if left <= 0 || a.ctx.Err() != nil {
			a.due = 0
			return
		}
		c.hold.resume() // the client is not the one that stalls
		time.Sleep(min(left, retryEvery))
	}
}

// overRate reports whether the user has no request left at the moment.
func (c *conn) overRate() bool {
	limiter := c.access.login.User.Rate
	return limiter != nil && limiter.Tokens() < 1
}

// addToAccount is the user's part of addCounts.
func (c *conn) addToAccount() {
	c.account.Requests.Add(c.access.requests)
	c.account.ReceivedBytes.Add(c.counts[bytesRead])
	c.account.SentBytes.Add(c.counts[bytesWritten])
	c.access.requests = 0
}
