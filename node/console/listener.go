package console

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"

	"kai/node/internal/secure"
)

// maxConnections bounds the memory and file descriptors of the admin port.
const maxConnections = 256

var errCrowded = errors.New("too many connections are open; closed the oldest from the address that has the most")

// listener bounds the open connections and adds TLS. At the limit it closes an old connection instead of refusing the
// new one, so that callers who hold connections open cannot starve health checks.
type listener struct {
	net.Listener
	tls      *tls.Config // nil without TLS
	refusals *refusalLog

	mu   sync.Mutex
	open []*conn // oldest first
}

func newListener(o Options, refusals *refusalLog) *listener {
	l := &listener{Listener: o.Listener, refusals: refusals}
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
	c := &conn{Conn: socket, listener: l, source: secure.Source(socket.RemoteAddr().String())}
	if evicted := l.add(c); evicted != nil {
		_ = evicted.Conn.Close() // the bare socket, because closing TLS may block
		l.refusals.note(evicted.RemoteAddr().String(), "connect", errCrowded)
	}
	return c, nil
}

// add returns the connection that must make room for c, if any: the oldest of the source that has the most. Admitted
// connections are spared unless they leave less than a quarter of the limit to new callers.
func (l *listener) add(c *conn) (evicted *conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.open) >= maxConnections {
		candidates := slices.DeleteFunc(slices.Clone(l.open), func(c *conn) bool { return c.admitted.Load() })
		if len(candidates) < maxConnections/4 {
			candidates = l.open
		}
		held := map[string]int{}
		for _, c := range candidates {
			held[c.source]++
		}
		evicted = slices.MaxFunc(candidates, func(a, b *conn) int { return held[a.source] - held[b.source] })
		l.remove(evicted)
	}
	l.open = append(l.open, c)
	return evicted
}

// remove needs mu.
func (l *listener) remove(c *conn) {
	if i := slices.Index(l.open, c); i >= 0 {
		l.open = slices.Delete(l.open, i, i+1)
	}
}

// conn is a connection to the admin port. On a port with TLS, its first Read decides between TLS and plaintext, and
// runs the handshake on the connection's own goroutine under the server's deadline for the headers.
type conn struct {
	net.Conn
	listener *listener
	source   string
	admitted atomic.Bool

	started   sync.Once
	startErr  error
	encrypted atomic.Pointer[tls.Conn]
}

func (c *conn) start() {
	if c.listener.tls == nil {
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
	c.listener.mu.Lock()
	defer c.listener.mu.Unlock()
	c.listener.remove(c)
	return err
}

// lacksTLS reports plaintext on a port with TLS. c may be nil.
func (c *conn) lacksTLS() bool { return c != nil && c.listener.tls != nil && c.encrypted.Load() == nil }

// admit notes that a request on c has passed authentication. c may be nil.
func (c *conn) admit() {
	if c != nil {
		c.admitted.Store(true)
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
