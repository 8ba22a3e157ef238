package memcache

import (
	"encoding/base64"
	"math"
	"net"
	"time"

	"kai/node/internal/base/caller"
	"kai/node/record"
)

// identified adds the client's identity to e.
func (c *conn) identified(e caller.Erasure) caller.Erasure {
	if c.access != nil && c.access.login.User != nil {
		e.User = c.access.login.User.Name
	}
	if e.Remote, _, _ = net.SplitHostPort(c.clientAddr().String()); c.socket.isUnix() {
		e.Remote = socketName(c.clientAddr())
	}
	return e
}

func (c *conn) runFlush(admin Admin, delay time.Duration) error {
	return admin.FlushAll(c.owner.ctx, c.identified(caller.Erasure{Delay: delay}))
}

// audit is kai_audit delete_prefix <prefix in base64> <keys>. It deletes nothing. kai delete --prefix sends it first,
// because a node cannot tell the deletions that follow from any others.
func (c *conn) audit(words [][]byte) {
	a := c.server.opt.Admin
	if a == nil || len(words) != 3 || string(words[0]) != "delete_prefix" {
		c.unsupported(lineError)
		return
	}
	prefix, err := base64.StdEncoding.DecodeString(string(words[1]))
	keys, ok := parseUint(words[2], math.MaxInt64)
	if err != nil || !ok || len(prefix) == 0 || len(prefix) > record.MaxKey {
		c.say(lineBadFormat, false)
		return
	}
	if c.restricted != nil {
		if line := c.denial(prefix, record.Delete, 0); line != "" {
			c.say(line, false)
			return
		}
	}
	c.reply("OK " + a.Audit(c.identified(caller.Erasure{Prefix: prefix, Keys: keys})) + "\r\n")
}
