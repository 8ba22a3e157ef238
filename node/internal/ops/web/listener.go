package web

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"sync"
	"sync/atomic"

	"kai/node/internal/base/secure"
)

// maxStrangers bounds the connections on which no request has passed authentication, and maxAdmitted the others.
const maxStrangers, maxAdmitted = 128, 256

// listener bounds the open connections and adds TLS. At the limit it closes an old connection instead of refusing the
// new one, so that callers who hold connections open cannot starve health checks.
type listener struct {
	net.Listener
	tls        *tls.Config                    // nil without TLS
	skipHeader func(net.Conn) ([]byte, error) // may be nil
	refusals   *refusalLog

	strangers, admitted secure.Pending
}

func newListener(o Options, refusals *refusalLog) *listener {
	l := &listener{Listener: o.Listener, refusals: refusals}
	if o.Balancers != nil {
		l.skipHeader = o.Balancers.Skip
	}
	l.strangers.Limit, l.admitted.Limit = maxStrangers, maxAdmitted
	if o.Access != nil && o.Access.Certificate != nil {
		l.tls = &tls.Config{
			MinVersion: tls.VersionTLS12, NextProtos: []string{"http/1.1"},
			GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return o.Access.Certificate(), nil },
		}
	}
	return l
}

func (l *listener) Accept() (net.Conn, error) {
	socket, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	// Pending closes the bare socket, because closing TLS may block.
	return &conn{Conn: socket, listener: l, release: l.strangers.Add(socket)}, nil
}

// conn is a connection to the admin port. Its first Read skips a PROXY header, decides between TLS and plaintext, and
// runs the handshake, on the connection's own goroutine and under the server's deadline for the headers.
type conn struct {
	net.Conn
	listener *listener

	mu      sync.Mutex
	release func() // frees the connection's place in the listener
	closed  bool

	started   sync.Once
	startErr  error
	unread    []byte // the part of the first request that skipHeader consumed
	encrypted atomic.Pointer[tls.Conn]
}

func (c *conn) start() {
	if skip := c.listener.skipHeader; skip != nil {
		if c.unread, c.startErr = skip(c.Conn); c.startErr != nil {
			c.listener.refusals.note(c.RemoteAddr().String(), "PROXY header", c.startErr)
			return
		}
	}
	if c.listener.tls == nil || len(c.unread) > 0 {
		return
	}
	isTLS, err := secure.StartsWithTLS(c.Conn)
	if !isTLS && !errors.Is(err, errors.ErrUnsupported) { // a connection that cannot peek must speak TLS
		c.startErr = err
		return
	}
	server := tls.Server(c.Conn, c.listener.tls)
	c.encrypted.Store(server)
	if c.startErr = server.Handshake(); c.startErr != nil {
		c.listener.refusals.note(c.RemoteAddr().String(), "TLS handshake", errors.New(truncate(c.startErr.Error(), 200)))
	}
}

func (c *conn) stream() net.Conn {
	if encrypted := c.encrypted.Load(); encrypted != nil {
		return encrypted
	}
	return c.Conn
}

func (c *conn) Read(p []byte) (int, error) {
	if c.started.Do(c.start); c.startErr != nil {
		return 0, c.startErr
	}
	if len(c.unread) > 0 {
		n := copy(p, c.unread)
		c.unread = c.unread[n:]
		return n, nil
	}
	return c.stream().Read(p)
}

func (c *conn) Write(p []byte) (int, error) { return c.stream().Write(p) }

// CloseWrite lets the server end a reply while the caller is still sending.
func (c *conn) CloseWrite() error {
	if half, ok := c.stream().(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

func (c *conn) Close() error {
	err := c.stream().Close()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.release()
	c.closed = true // a request that is still running must not take a new place
	return err
}

// lacksTLS reports plaintext on a port with TLS. c may be nil.
func (c *conn) lacksTLS() bool { return c != nil && c.listener.tls != nil && c.encrypted.Load() == nil }

// admit notes that a request on c has passed authentication. c becomes the newest of the admitted connections, so that
// forgotten idle ones do not displace one that is in use. c may be nil.
func (c *conn) admit() {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.closed {
		c.release()
		c.release = c.listener.admitted.Add(c.Conn)
	}
}

type connKey struct{}

func withConn(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, c)
}

// connOf returns nil for a request that did not come through a Server.
func connOf(r *http.Request) *conn {
	c, _ := r.Context().Value(connKey{}).(*conn)
	return c
}
