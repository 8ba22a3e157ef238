package memcache

import (
	"fmt"
	"maps"
	"net"
	"sync"
	"time"
)

// afterListing is how long after a listing a connection from the same host may still be that of an export.
const afterListing = 10 * time.Second

// bulk is kai_bulk, which Kai's own data commands send. The connection then reads from a quorum, whatever KAI_READS and
// its user's rule say. The reply is OK <connections> <requests>: how many connections the user may still have on this
// node, including this one, and its requests per second. 0 is no limit.
func (c *conn) bulk(words [][]byte) {
	if len(words) > 0 {
		c.say(lineError, false)
		return
	}
	c.quorumReads = true
	var connections, requests int64
	if c.account != nil {
		limits := c.access.login.User.Limits
		if requests = limits.RequestsPerSecond; limits.Connections > 0 {
			connections = max(1, limits.Connections-c.account.Connections()+1)
		}
	}
	c.reply(fmt.Sprintf("OK %d %d\r\n", connections, requests))
}

// unlessQuorumReads makes a session.Client.Nearest, which may be nil, obey c.quorumReads.
func (c *conn) unlessQuorumReads(nearest func() bool) func() bool {
	if nearest == nil {
		return nil
	}
	return func() bool { return !c.quorumReads && nearest() }
}

// recentListers has the hosts whose listings are under way or have just ended. kai export of release 0.4.0 does not
// send kai_bulk. It lists on one connection, and reads on another whose first command is gets.
type recentListers struct {
	mu     sync.Mutex
	byHost map[string]listings
}

type listings struct {
	running   int
	changedAt time.Time
}

func (l listings) recent() bool { return l.running > 0 || time.Since(l.changedAt) <= afterListing }

func (c *conn) host() string {
	host, _, _ := net.SplitHostPort(c.clientAddr().String())
	return host
}

// countListing records the start (1) or the end (-1) of the connection's listing.
func (c *conn) countListing(change int) {
	l, host := &c.server.listers, c.host()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byHost == nil {
		l.byHost = map[string]listings{}
	}
	l.byHost[host] = listings{l.byHost[host].running + change, time.Now()}
	maps.DeleteFunc(l.byHost, func(_ string, of listings) bool { return !of.recent() })
}

// noteFirstGets makes a connection read from a quorum if it may belong to such an export.
func (c *conn) noteFirstGets() {
	l := &c.server.listers
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.byHost) > 0 && l.byHost[c.host()].recent() {
		c.quorumReads = true
	}
}
