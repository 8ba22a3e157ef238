package memcache

import "kai/node/internal/frontend/users"

const lineUserConnections = "SERVER_ERROR unavailable (not applied): the user has reached its limit of connections\r\n"

// closeNoticedWithin is how long a login at its user's limit waits for another connection to end. A client that closes
// one connection and opens the next is often ahead of the server, which may need two sweeps to notice the close.
const closeNoticedWithin = 3 * lookEvery

// chargeTo moves the connection to an account, which may be nil. It reports false, and changes nothing, if that
// account has limit connections and none of them ends in time.
func (c *conn) chargeTo(account *users.Account, limit int64) bool {
	if account == c.account {
		return true
	}
	if account != nil && !account.Connect(c.access.ctx, limit, closeNoticedWithin) {
		return false
	}
	if c.account != nil {
		c.addCounts()
		c.account.Disconnect()
	}
	c.account = account
	return true
}

// turnAwayUser ends a connection whose login was valid, but exceeds the user's limit.
func (c *conn) turnAwayUser(u *users.User) {
	if c.access.ctx.Err() != nil { // the wait was cut short, so the limit may not be the cause
		c.dropLogin()
		return
	}
	c.refusedTo(u, causeUserConnections, lineUserConnections, false)
	c.reply(lineUserConnections)
	c.phase.on(eventClose)
}
