package memcache

import "kai/node/internal/security/users"

const lineUserConnections = "SERVER_ERROR unavailable (not applied): the user has reached its limit of connections\r\n"

// chargeTo moves the connection to an account, which may be nil. It reports false, and changes nothing, if that
// account has limit connections already.
func (c *conn) chargeTo(account *users.Account, limit int64) bool {
	if account == c.account {
		return true
	}
	if account != nil && !account.Connect(limit) {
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
	c.refusedTo(u, causeUserConnections, lineUserConnections, false)
	c.reply(lineUserConnections)
	c.closing = true
}
