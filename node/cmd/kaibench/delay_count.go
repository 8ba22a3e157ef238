package main

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"sync/atomic"
)

// packTraffic counts what a proxy in front of an S3 server relays.
type packTraffic struct{ requests, bytes atomic.Int64 }

// countedConn is the proxy's end of a client's connection.
type countedConn struct {
	net.Conn
	traffic *packTraffic
}

// Read counts the requests for packs. A request without a body arrives in one piece.
func (c countedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	line, _, _ := bytes.Cut(p[:n], crlf)
	if bytes.HasPrefix(line, []byte("GET ")) && bytes.Contains(line, []byte(".kp")) {
		c.traffic.requests.Add(1)
	}
	return n, err
}

func (c countedConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	c.traffic.bytes.Add(int64(n))
	return n, err
}

// report writes the counts to each connection that ln accepts.
func (t *packTraffic) report(ln net.Listener) {
	for {
		nc, err := ln.Accept()
		if err != nil {
			return
		}
		_, _ = fmt.Fprintln(nc, t.requests.Load(), t.bytes.Load()) // the reader notices a failure
		_ = nc.Close()
	}
}

// packTraffic returns the requests for packs that the system's proxy has relayed, and the bytes of all responses.
func (s *system) packTraffic(ctx context.Context) (requests, bytes float64, err error) {
	nc, err := dialTarget(ctx, s.counts)
	if err != nil {
		return 0, 0, err
	}
	defer func() { _ = nc.Close() }()
	_, err = fmt.Fscanln(nc, &requests, &bytes)
	return requests, bytes, err
}
