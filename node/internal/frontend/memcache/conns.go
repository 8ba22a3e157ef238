package memcache

import (
	"cmp"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"
)

// profile is what stats conns shows of a connection. Server.mu guards it. It changes only at a handshake or a login,
// so requests do not pay for it.
type profile struct {
	id        int
	opened    int64    // monotonic
	client    net.Addr // nil unless a load balancer has reported it
	user      string
	transport transport
}

// publish updates the connection's profile.
func (c *conn) publish() {
	c.server.mu.Lock()
	defer c.server.mu.Unlock()
	c.profile.client = c.client
	if a := c.access; a != nil {
		if c.profile.transport = a.transport; a.login.User != nil {
			c.profile.user = a.login.User.Name
		}
	}
}

// statsConns lists the open connections, oldest first. A restricted user sees only its own, and a client that has not
// logged in sees no user names.
func (c *conn) statsConns() {
	s := c.server
	s.mu.Lock()
	all := slices.Collect(maps.Values(s.conns))
	s.mu.Unlock()
	slices.SortFunc(all, func(a, b *conn) int { return cmp.Compare(a.profile.id, b.profile.id) }) // IDs never change
	for _, other := range all {
		s.mu.Lock()
		p := other.profile
		s.mu.Unlock()
		if c.restricted != nil && p.user != c.restricted.Name {
			continue
		}
		if p.client == nil {
			p.client = other.socket.peerAddr()
		}
		id := strconv.Itoa(p.id) + ":"
		c.stat(id+"addr", socketName(p.client))
		c.stat(id+"listen_addr", socketName(other.socket.nc.LocalAddr()))
		c.stat(id+"kai_secs_connected", strconv.FormatInt((monotonic()-p.opened)/int64(time.Second), 10))
		c.stat(id+"kai_transport", transportNames[p.transport])
		if p.user != "" && c.access.login.User != nil {
			c.stat(id+"kai_user", p.user)
		}
		if len(c.out) >= flushAt && !c.flush() {
			c.phase.on(eventClose)
			return
		}
	}
}

// socketName formats an address as memcached does.
func socketName(addr net.Addr) string {
	text := addr.String()
	if strings.HasPrefix(text, "[") {
		return "tcp6:" + text
	}
	return addr.Network() + ":" + text
}
