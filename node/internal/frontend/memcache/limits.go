package memcache

import "kai/node/record"

// limitState is what a connection keeps for its user's limits.
type limitState struct {
	pacing pacing
	// measureFailedAt is when measure last failed, by monotonic, or 0.
	measureFailedAt int64
}

// withinLimits reports whether the user's limits allow op, and refuses it otherwise.
func (c *conn) withinLimits(op *record.Op, e *entry) bool {
	u := c.access.login.User
	if u.Rate != nil && !c.withinRate(u.Rate, op, e) {
		return false
	}
	if u.Full() {
		if line := c.storageRefusal(op, e.noreply); line != "" {
			c.refuseOp(line, op, e)
			return false
		}
	}
	c.access.requests++
	return true
}

// addToAccount is the user's part of addCounts.
func (c *conn) addToAccount() {
	c.account.Requests.Add(c.access.requests)
	c.account.ReceivedBytes.Add(c.counts[bytesRead])
	c.account.SentBytes.Add(c.counts[bytesWritten])
	c.access.requests = 0
	if p := &c.access.pacing; p.servedAt != 0 && c.counts[bytesWritten] > 0 {
		p.servedAt = monotonic()
	}
}
