package memcache

import (
	"cmp"
	"time"

	"kai/node/internal/replication/session"
	"kai/node/record"
)

// maxExpiry returns the longest life that this connection may give a value, in seconds, or 0 for no limit.
func (c *conn) maxExpiry() int64 {
	limit := c.server.opt.MaxExpiry
	if c.access != nil && c.access.login.User != nil {
		if own := c.access.login.User.MaxExpiry; own != 0 && (limit == 0 || own < limit) {
			limit = own
		}
	}
	return int64(limit / time.Second)
}

// limitExpiry shortens the expiry times that op stores to the maximum. It refuses op, and returns false, if the time is
// not known.
func (c *conn) limitExpiry(op *record.Op, e *entry) bool {
	sets, creates := setsExpiry(op), op.Mode&record.Vivify != 0
	if !sets && !creates || string(op.Key) == session.MoveStateKey {
		return true
	}
	if fault := c.awaitClock(); fault != "" {
		c.refuseOp(fault, op, e)
		return false
	}
	asked := [2]uint32{op.Expiry, op.NewExpiry}
	if sets {
		op.Expiry = c.storedExpiry(op, op.Expiry)
	}
	if creates {
		op.NewExpiry = c.storedExpiry(op, op.NewExpiry)
	}
	if asked != [2]uint32{op.Expiry, op.NewExpiry} {
		c.countShortened()
	}
	return true
}

// countShortened counts a command whose expiry was shortened, because its client is not told. It logs once an hour.
func (c *conn) countShortened() {
	c.totals.n[shortenedExpiries].Add(1)
	c.server.shortened.Do(func() {
		c.server.opt.Logger.Info("the maximum expiry has shortened the life of a value",
			"max_expiry_seconds", c.maxExpiry(), "client", c.clientAddr().String(),
			"total", c.server.total(shortenedExpiries))
	})
}

// storedExpiry returns the expiry time that op stores if its client asks for the given one.
func (c *conn) storedExpiry(op *record.Op, expiry uint32) uint32 {
	limit := c.maxExpiry()
	if limit == 0 || string(op.Key) == session.MoveStateKey {
		return expiry
	}
	latest := uint32(min(c.server.opt.Now().Unix()+limit, wrappedFrom-1))
	return min(cmp.Or(expiry, latest), latest)
}

// setsExpiry reports whether op may store its Expiry. The others keep that of the value which they change.
func setsExpiry(op *record.Op) bool {
	switch op.Kind {
	case record.Set, record.Add, record.Replace, record.CompareAndSwap, record.Touch, record.GetAndTouch:
		return true
	}
	return op.Mode&(record.SetExpiry|record.Empty) != 0
}
