package simnet

import (
	"bytes"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"
	"time"
)

const (
	retransmission = 200 * time.Millisecond
	forever        = 100 * 365 * 24 * time.Hour
)

// conn is one end of a stream. Its writes never block.
type conn struct {
	host     *Host
	port     uint16
	peer     *conn
	inbox    []segment
	wake     *time.Timer // the reader waits for it
	deadline time.Time
	sentEOF  bool
	err      error
}

// segment is data in transit. Without data, it is the end of the stream.
type segment struct {
	due  time.Time
	data []byte
}

func newConn(h *Host, port uint16) *conn {
	c := &conn{host: h, port: port, wake: time.NewTimer(forever)}
	h.conns = append(h.conns, c)
	return c
}

func (c *conn) Read(b []byte) (int, error) {
	for {
		if n, err := c.tryRead(b); n > 0 || err != nil || len(b) == 0 {
			return n, err
		}
		<-c.wake.C
	}
}

// tryRead sets c.wake if nothing can be read yet.
func (c *conn) tryRead(b []byte) (n int, err error) {
	network := c.host.network
	network.mu.Lock()
	defer network.mu.Unlock()
	now, wait := time.Now(), forever
	if c.err != nil {
		return 0, c.err
	}
	if !c.deadline.IsZero() {
		if wait = c.deadline.Sub(now); wait <= 0 {
			return 0, os.ErrDeadlineExceeded
		}
	}
	for len(c.inbox) > 0 && n < len(b) && network.cuts[path{c.peer.host.ip, c.host.ip}] == 0 {
		head := &c.inbox[0]
		if head.due.After(now) {
			wait = min(wait, head.due.Sub(now))
			break
		}
		if head.data == nil && n == 0 {
			return 0, io.EOF
		} else if head.data == nil {
			break
		}
		copied := copy(b[n:], head.data)
		if n, head.data = n+copied, head.data[copied:]; len(head.data) == 0 {
			c.inbox = c.inbox[1:]
		}
	}
	if n == 0 {
		c.wake.Reset(wait)
	}
	return n, nil
}

func (c *conn) Write(b []byte) (int, error) {
	c.host.network.mu.Lock()
	defer c.host.network.mu.Unlock()
	switch {
	case c.err != nil:
		return 0, c.err
	case c.sentEOF:
		return 0, syscall.EPIPE
	case len(b) > 0:
		c.send(bytes.Clone(b))
	}
	return len(b), nil
}

func (c *conn) send(data []byte) {
	to := c.peer
	if to.err != nil {
		return
	}
	delay, lost := c.host.network.transit(path{c.host.ip, to.host.ip}, data)
	if lost {
		delay += retransmission
	}
	now := time.Now()
	if to.inbox = append(to.inbox, segment{now.Add(delay), data}); len(to.inbox) > 1 {
		return
	}
	if !to.deadline.IsZero() {
		delay = min(delay, to.deadline.Sub(now))
	}
	to.wake.Reset(delay)
}

func (c *conn) fail(err error) {
	c.err, c.inbox = err, nil
	c.wake.Reset(0)
}

func (c *conn) closeWrite() {
	if !c.sentEOF {
		c.sentEOF = true
		c.send(nil)
	}
}

func (c *conn) close() {
	if c.err == nil { // otherwise it is closed already, or its host is
		c.closeWrite()
		c.fail(net.ErrClosed)
		c.host.conns = slices.DeleteFunc(c.host.conns, func(other *conn) bool { return other == c })
	}
}

func (c *conn) locked(f func()) error {
	c.host.network.mu.Lock()
	defer c.host.network.mu.Unlock()
	f()
	return nil
}

func (c *conn) Close() error { return c.locked(c.close) }

// CloseWrite ends the sending side.
func (c *conn) CloseWrite() error {
	return c.locked(func() {
		if c.err == nil {
			c.closeWrite()
		}
	})
}

func (c *conn) SetReadDeadline(t time.Time) error {
	return c.locked(func() {
		c.deadline = t
		c.wake.Reset(0)
	})
}

func (c *conn) SetDeadline(t time.Time) error    { return c.SetReadDeadline(t) }
func (c *conn) SetWriteDeadline(time.Time) error { return nil }
func (c *conn) RemoteAddr() net.Addr             { return c.peer.LocalAddr() }

func (c *conn) LocalAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(c.host.ip, c.port))
}
