package memcache

import (
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
)

// This file holds what load balancers and self-balancing clients need.

// Endpoint is where clients reach one node.
type Endpoint struct{ Host, IP, Port string }

// config is config get cluster, the auto discovery command of Amazon ElastiCache.
func (c *conn) config(words [][]byte) {
	endpoints := c.server.opt.Endpoints
	if endpoints == nil || len(words) != 2 || string(words[0]) != "get" || string(words[1]) != "cluster" {
		c.unsupported(lineError)
		return
	}
	version, nodes := endpoints()
	list := make([]string, len(nodes))
	for i, n := range nodes {
		list[i] = n.Host + "|" + n.IP + "|" + n.Port
	}
	body := fmt.Sprintf("%d\n%s\n", version, strings.Join(list, " "))
	c.say(fmt.Sprintf("CONFIG cluster 0 %d\r\n%s\r\n%s", len(body), body, lineEnd), false)
}

// identify runs Options.Client, and reports whether the connection is to be served.
func (c *conn) identify() bool {
	if c.server.opt.Client == nil || c.socket.isUnix() {
		return true
	}
	client, err := c.server.opt.Client(c.socket.nc)
	if err != nil && !errors.Is(err, io.EOF) && c.owner.ctx.Err() == nil { // a stop may have interrupted the header
		line := "CLIENT_ERROR " + err.Error() + "\r\n"
		c.refused(causeProxyHeader, line, false)
		c.write([]byte(line))
		c.phase.on(eventClose)
	}
	c.client = client
	return err == nil
}

// clientAddr is the client's address, for logs.
func (c *conn) clientAddr() net.Addr {
	if c.client != nil {
		return c.client
	}
	return c.socket.peerAddr()
}
