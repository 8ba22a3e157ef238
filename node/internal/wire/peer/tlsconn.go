package peer

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"sync"

	"kai/node/internal/base/rawio"
)

// maxHandshakeBytes is how much a peer may send in a TLS handshake. A long RSA chain takes a third of it.
const maxHandshakeBytes = 32 << 10

var errLargeHandshake = errors.New("the TLS handshake exceeds 32 KiB")

// tlsConn is a TLS connection that behaves as a link expects of a socket: a write need not block, a batch of up to
// writePiece bytes takes one system call, and a read returns all that has arrived.
//
// crypto/tls cannot resume a partial write, so it encrypts into a buffer and tlsConn sends that. No close_notify is
// sent, because it could block. Frames carry their length, so a truncated one is never used.
type tlsConn struct {
	net.Conn // the socket, for deadlines, addresses and Close
	tls      *tls.Conn
	records  records
	try      *rawio.Writer // nil if the socket is not the kernel's

	// The writing goroutine's own:
	outgoing *[]byte // ciphertext being sent
	sent     int     // how much of outgoing
	covers   int     // plaintext bytes in outgoing
}

// handshakeTLS runs side, which is tls.Client or tls.Server, on socket. The caller sets the deadline.
func handshakeTLS(socket net.Conn, side func(net.Conn, *tls.Config) *tls.Conn, config *tls.Config) (*tlsConn, error) {
	c := &tlsConn{Conn: socket, try: rawio.NewWriter(socket)}
	c.records.Conn, c.records.in = socket, rawio.NewReader(socket)
	c.tls = side(&c.records, config)
	if err := c.tls.Handshake(); err != nil {
		return nil, err
	}
	c.records.established = true
	return c, nil
}

// Read waits for one record, and adds those that have arrived with it.
func (c *tlsConn) Read(p []byte) (n int, err error) {
	n, err = c.tls.Read(p)
	c.records.bufferedOnly = true
	for more := n; err == nil && more > 0 && n < len(p); n += more {
		more, _ = c.tls.Read(p[n:]) // a lasting error recurs at the next Read
	}
	c.records.bufferedOnly = false
	return n, err
}

// TryWrite sends what the kernel takes at once. If it returns less than len(p), the next write must start with the
// rest of p and be at least writePiece long or all of the rest, because part of that is encrypted already.
func (c *tlsConn) TryWrite(p []byte) (int, error) {
	if c.try == nil {
		return 0, nil
	}
	return c.write(p, c.try.TryWrite)
}

// Write sends all of p.
func (c *tlsConn) Write(p []byte) (int, error) { return c.write(p, c.Conn.Write) }

func (c *tlsConn) write(p []byte, send func([]byte) (int, error)) (done int, err error) {
	for done < len(p) {
		if c.outgoing == nil {
			if c.covers, err = c.tls.Write(p[done:min(len(p), done+writePiece)]); err != nil {
				return done, err
			}
			c.outgoing, c.sent = c.records.take(), 0
		}
		n, err := send((*c.outgoing)[c.sent:])
		if c.sent += n; err != nil || c.sent < len(*c.outgoing) {
			return done, err
		}
		ciphertexts.Put(c.outgoing)
		c.outgoing = nil
		done += c.covers
	}
	return done, nil
}

// CloseWrite ends the sending side of the socket.
func (c *tlsConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}

// SetLinger passes to the socket, so that a link that gives up can discard the kernel's backlog.
func (c *tlsConn) SetLinger(sec int) error {
	if tcp, ok := c.Conn.(interface{ SetLinger(sec int) error }); ok {
		return tcp.SetLinger(sec)
	}
	return errors.ErrUnsupported
}

// ciphertexts are shared, so that an idle connection holds no buffer.
var ciphertexts = sync.Pool{New: func() any { return new([]byte) }}

// records is the connection that crypto/tls sees.
type records struct {
	net.Conn
	in          io.Reader
	established bool // set before the connection is shared

	// The reading goroutine's own:
	bufferedOnly  bool
	handshakeRead int

	mu  sync.Mutex // the reading goroutine writes too: alerts and key updates, which leave with the next batch
	out *[]byte
}

func (r *records) Read(p []byte) (int, error) {
	switch {
	case r.bufferedOnly:
		return 0, os.ErrDeadlineExceeded // crypto/tls continues after a timeout on reading
	case r.established:
		return r.in.Read(p)
	case r.handshakeRead >= maxHandshakeBytes:
		return 0, errLargeHandshake
	}
	n, err := r.in.Read(p)
	r.handshakeRead += n
	return n, err
}

func (r *records) Write(p []byte) (int, error) {
	if !r.established {
		return r.Conn.Write(p)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.out == nil {
		r.out = ciphertexts.Get().(*[]byte)
		*r.out = (*r.out)[:0]
	}
	*r.out = append(*r.out, p...)
	return len(p), nil
}

// take returns what was written since the last call.
func (r *records) take() (out *[]byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	out, r.out = r.out, nil
	return out
}
