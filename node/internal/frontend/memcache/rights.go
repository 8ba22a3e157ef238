package memcache

import (
	"kai/node/internal/frontend/users"
	"kai/node/record"
)

const (
	lineReadOnly   = "CLIENT_ERROR access denied: the user is read-only\r\n"
	lineForeignKey = "CLIENT_ERROR access denied: the key is outside the user's prefixes\r\n"
	lineRestricted = "CLIENT_ERROR access denied: the command needs a user without restrictions\r\n"

	lineFlushDenied = "CLIENT_ERROR access denied: flush_all needs a user without restrictions; " +
		"use kai delete --prefix\r\n"
)

// become gives the connection the rights of a login.
func (c *conn) become(login users.Login, table *users.Table) {
	c.access.login, c.access.table, c.restricted = login, table, nil
	if login.User.Restricted() {
		c.restricted = login.User
	}
}

// renewLogin applies a reloaded file of users between two batches. It ends the connection if its credential is gone.
// New rules wait for the end of a retrieval, whose keys were all checked at its start.
func (c *conn) renewLogin() {
	a := c.access
	if a.login.User == nil || c.phase.ending() {
		return
	}
	table := c.server.opt.Security.Users()
	if table == a.table {
		return
	}
	if login, ok := table.Renew(a.login); !ok {
		c.closeWith(causeUnauthenticated, lineRevoked)
	} else if !c.get.active {
		c.chargeTo(login.User.Account, 0) // a lowered limit ends no connection
		c.become(login, table)
	}
}

// nearest returns session.Client.Nearest. A reloaded file or a login can end nearest reads on a connection, but cannot
// start them once it has used a key: its earlier writes were not tracked.
func (c *conn) nearest() func() bool {
	allowed := func() bool {
		if c.access != nil && c.access.login.User != nil && c.access.login.User.Reads != "" {
			return c.access.login.User.Reads == users.ReadsNearest
		}
		return c.server.opt.NearestReads
	}
	if !allowed() {
		return nil
	}
	return allowed
}

// denial returns the line that refuses an operation to a restricted user, or "". The flags N and R of mg ask for a
// write, although the operation starts as a read.
func (c *conn) denial(key []byte, kind record.OpKind, mode record.Mode) string {
	switch {
	case c.restricted.ReadOnly && (kind != record.Get || mode&(record.Vivify|record.Recache) != 0):
		return lineReadOnly
	case !c.restricted.Covers(key):
		return lineForeignKey
	}
	return ""
}

// permit reports whether a restricted user may run op, and refuses it otherwise.
func (c *conn) permit(op *record.Op, e *entry) bool {
	line := c.denial(op.Key, op.Kind, op.Mode)
	if line != "" {
		c.refuseOp(line, op, e)
	}
	return line == ""
}

// refuseOp puts line in the place of the reply to op.
func (c *conn) refuseOp(line string, op *record.Op, e *entry) {
	c.say(line, e.noreply && e.form == formStatus) // quiet requests are told of failures
	if e.form == formBinary && e.quiet && binaryCommands[e.request.opcode].withKey {
		refusal := &c.entries[len(c.entries)-1] // see binaryReply for failures in a multi-get
		refusal.text, refusal.textIsKey = string(op.Key), true
	}
}

// getDenial is denial for all keys of a retrieval, including the rest of a long line.
func (c *conn) getDenial(keys []byte, touch bool) string {
	kind := record.Get
	if touch {
		kind = record.GetAndTouch
	}
	for i := 0; ; i++ {
		for key, more := word(keys); len(key) > 0; key, more = word(more) {
			if line := c.denial(key, kind, 0); line != "" {
				return line
			}
		}
		if keys = c.chunkAt(i); keys == nil {
			return ""
		}
	}
}

// mayChangeServer reports whether the user may run a command that affects all clients, and refuses it otherwise.
func (c *conn) mayChangeServer(noreply bool) bool {
	if c.restricted != nil {
		c.say(lineRestricted, noreply)
	}
	return c.restricted == nil
}
