package memcache

import (
	"time"

	"kai/node/internal/contract/session"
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

// limitExpiry shortens the expiry times that op stores to limit seconds from now. It refuses op, and returns false, if
// the time is not known.
func (c *conn) limitExpiry(op *record.Op, e *entry, limit int64) bool {
	sets, creates := setsExpiry(op), op.Mode&record.Vivify != 0
	if !sets && !creates || string(op.Key) == session.MoveStateKey {
		return true
	}
	if fault := c.awaitClock(); fault != "" {
		c.refuseOp(fault, op, e)
		return false
	}
	latest := uint32(min(c.server.opt.Now().Unix()+limit, wrappedFrom-1))
	if sets && (op.Expiry == 0 || op.Expiry > latest) {
		op.Expiry = latest
	}
	if creates && (op.NewExpiry == 0 || op.NewExpiry > latest) {
		op.NewExpiry = latest
	}
	return true
}

// setsExpiry reports whether op may store its Expiry. The others keep that of the value which they change.
func setsExpiry(op *record.Op) bool {
	switch op.Kind {
	case record.Set, record.Add, record.Replace, record.CompareAndSwap, record.Touch, record.GetAndTouch:
		return true
	}
	return op.Mode&(record.SetExpiry|record.Empty) != 0
}
