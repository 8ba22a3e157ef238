package memcache

import (
	"strings"

	"kai/node/record"
)

// Several client libraries report a SERVER_ERROR to a read as a miss, but a closed connection as a failure. With
// Options.CloseOnError or a user's rule, the connection is therefore closed in the place of that reply.

// closesOnError reports whether the connection ends in the place of a SERVER_ERROR.
func (c *conn) closesOnError() bool {
	if c.socket.writeErr != nil { // nobody gets the reply
		return false
	}
	if c.access != nil && c.access.login.User != nil {
		return c.access.login.User.ClosesOnError(c.server.opt.CloseOnError)
	}
	return c.server.opt.CloseOnError
}

// isServerError reports whether a line says that the server could not carry out a command. A value that is too large
// is the client's mistake, and libraries know that reply from memcached.
func isServerError(line string) bool {
	return strings.HasPrefix(line, "SERVER_ERROR") && line != lineTooLarge
}

// failsFixed reports whether the reply of an entry without an operation is such an error.
func (e *entry) failsFixed() bool {
	return e.unnoticed || e.status == statusTemporary || e.status == statusInternal ||
		e.status == statusOK && isServerError(e.text)
}

// refuseFlush refuses flush_all. In the text protocol that counts as such an error, because python-memcached ignores
// the reply but reports a reset. In the binary protocol a reset would only hide it from python-binary-memcached:
// libmemcached ignores both.
func (c *conn) refuseFlush(line string, noreply bool) {
	c.say(line, noreply)
	c.entries[len(c.entries)-1].unnoticed = !noreply && c.protocol != protocolBinary
}

// failsWith reports whether the reply to an operation is such an error. A noreply command of the text protocol has no
// reply to replace, and a close would lose the commands behind it. So would a close for a write that another
// value has displaced, which some libraries would also send again.
func (e *entry) failsWith(res *record.Result) bool {
	return outcomeOf(res.Status) >= endUnavailable && !(e.noreply && e.form == formStatus) &&
		!res.Cause.OfOneKey()
}

// closeInsteadOf sends the replies so far, and ends the connection in the place of an error. No further command is
// started. It returns false for its callers to pass on.
func (c *conn) closeInsteadOf(line string) bool {
	c.server.closedOnError.Do(func() {
		c.server.opt.Logger.Warn("closed a client connection in the place of an error reply",
			"reply", strings.TrimSpace(line), "client", c.clientAddr().String())
	})
	c.abort()
	return false
}

// closeAtResult is closeInsteadOf for the result of an operation.
//
//go:noinline
func (c *conn) closeAtResult(res *record.Result) bool {
	return c.closeInsteadOf(string(appendStatus(nil, res)))
}
