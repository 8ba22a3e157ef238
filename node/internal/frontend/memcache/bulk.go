package memcache

import "fmt"

// bulk is kai_bulk, which Kai's own data commands send. The connection then reads from a quorum, whatever KAI_READS and
// its user's rule say. The reply is OK <connections> <requests>: how many connections the user may still have on this
// node, including this one, and its requests per second. 0 is no limit.
func (c *conn) bulk(words [][]byte) {
	if len(words) > 0 {
		c.say(lineError, false)
		return
	}
	c.uses.quorumReads = true
	var connections, requests int64
	if c.account != nil {
		limits := c.access.login.User.Limits
		if requests = limits.RequestsPerSecond; limits.Connections > 0 {
			connections = max(1, limits.Connections-c.account.Connections()+1)
		}
	}
	c.reply(fmt.Sprintf("OK %d %d\r\n", connections, requests))
}

// unlessQuorumReads makes a session.Client.Nearest, which may be nil, obey features.quorumReads.
func (c *conn) unlessQuorumReads(nearest func() bool) func() bool {
	if nearest == nil {
		return nil
	}
	return func() bool { return !c.uses.quorumReads && nearest() }
}
