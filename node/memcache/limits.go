package memcache

import "kai/node/record"

const lineUserStorage = notApplied + "the user has reached its storage limit; delete keys or raise the limit\r\n"

// withinLimits reports whether the user's limits allow op, and refuses it otherwise.
func (c *conn) withinLimits(op *record.Op, e *entry) bool {
	u := c.access.login.User
	if u.Rate != nil && !c.withinRate(u.Rate, op, e) {
		return false
	}
	if stores(op) && u.Full() {
		c.refuseOp(lineUserStorage, op, e)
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

// addToAccount is the user's part of addCounts.
func (c *conn) addToAccount() {
	c.account.Requests.Add(c.access.requests)
	c.account.ReceivedBytes.Add(c.counts[bytesRead])
	c.account.SentBytes.Add(c.counts[bytesWritten])
	c.access.requests = 0
	if p := &c.access.pacing; p.closed && c.counts[bytesWritten] > 0 {
		p.servedAt = monotonic()
	}
}
