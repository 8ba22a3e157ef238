package memcache

import (
	"container/list"
	"context"
	"crypto/tls"
	"crypto/x509"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"kai/node/internal/base/secure"
	"kai/node/internal/frontend/users"
)

// Security configures TLS and authentication. The zero value turns both off. The functions return the current contents
// of files that may be reloaded, and must be fast and safe for concurrent use.
type Security struct {
	// Certificate turns TLS on. It needs listeners whose connections are sockets.
	Certificate func() *tls.Certificate
	// ClientCAs makes TLS clients present a certificate of these authorities.
	ClientCAs func() *x509.CertPool
	// Users makes clients authenticate.
	Users func() *users.Table
	// These serve clients without TLS, without a certificate or without a password as well.
	TLSOptional, ClientCertOptional, AuthOptional bool
}

func (s *Security) enabled() bool      { return s.Certificate != nil || s.Users != nil }
func (s *Security) tlsRequired() bool  { return s.Certificate != nil && !s.TLSOptional }
func (s *Security) authRequired() bool { return s.Users != nil && !s.AuthOptional }

const (
	// admitWithin is how long a stranger has to complete its handshake and to send a valid login.
	admitWithin = 10 * time.Second
	// maxReplaced bounds the connections beyond MaxConnections while the strangers that they replace are closing.
	maxReplaced = 16
)

// guard is a server's state for Security. A stranger is a connection that has yet to complete a handshake or to give
// a required password.
type guard struct {
	tls         *tls.Config // nil without TLS
	throttle    secure.Throttle
	admitWithin time.Duration
	strangers   list.List // of *conn, oldest first; guarded by Server.mu
	slowLogins  sync.Once // see reportSlowLogin
	census      [numTransports][2]connectionCount

	skippedLogins rate.Sometimes // limits the warning of enterCensus
}

// transport says how a connection is encrypted.
type transport uint8

const (
	transportPlaintext transport = iota
	transportTLS
	transportMutualTLS
	numTransports
)

var transportNames = [numTransports]string{"plaintext", "tls", "mtls"}

// connectionCount counts the connections of one transport with or without a password.
type connectionCount struct{ open, total atomic.Int64 }

// Census emits the open connections and all connections so far for each transport (plaintext, tls, mtls) and kind of
// authentication (none, password). A connection counts from its first admitted request, so health checks do not.
// Census emits nothing if Options.Security is the zero value.
func (s *Server) Census(emit func(transport, auth string, open, total int64)) {
	if s.guard == nil {
		return
	}
	for t, name := range transportNames {
		for a, auth := range [...]string{"none", "password"} {
			n := &s.guard.census[t][a]
			emit(name, auth, n.open.Load(), n.total.Load())
		}
	}
}

// access is a connection's state for Security.
type access struct {
	// ctx ends when the connection is expelled or the server stops.
	ctx    context.Context //nolint:containedctx // the connection's lifetime
	cancel context.CancelFunc
	// place is in guard.strangers, since the given time. Server.mu guards both.
	place    *list.Element
	since    time.Time
	expelled atomic.Bool
	// replaced means that it was expelled to make room, and not for its deadline.
	replaced atomic.Bool
	// awaitsVerdict is true while the server works on a login.
	awaitsVerdict atomic.Bool

	stranger  bool // the client may only authenticate
	transport transport
	lacksTLS  bool // and needs it
	refusals  int  // before authentication
	login     users.Login
	table     *users.Table // that login belongs to
	counted   *connectionCount
	requests  uint64 // that the user's account lacks
	limitState
}

func (c *conn) isStranger() bool { return c.access != nil && c.access.stranger }

// watch puts a new connection under the server's guard. The caller holds Server.mu.
func (c *conn) watch(ctx context.Context) {
	c.access = &access{}
	c.access.ctx, c.access.cancel = context.WithCancel(ctx)
	if security := &c.server.opt.Security; security.tlsRequired() || security.authRequired() {
		c.enlist()
	}
}

// enlist makes c a stranger and starts its deadline. The caller holds Server.mu.
func (c *conn) enlist() {
	if a := c.access; !a.stranger {
		a.stranger, a.place, a.since = true, c.server.guard.strangers.PushBack(c), time.Now()
	}
}

// delist ends c's deadline.
func (c *conn) delist() {
	c.server.mu.Lock()
	defer c.server.mu.Unlock()
	if a := c.access; a.place != nil {
		c.server.guard.strangers.Remove(a.place)
		a.place = nil
	}
}

// admit lets a stranger make requests. It reports false if the stranger has been expelled meanwhile.
func (c *conn) admit() bool {
	c.delist()
	c.access.stranger = c.access.expelled.Load()
	return !c.access.stranger
}

// expel ends a stranger. The caller holds Server.mu.
func (g *guard) expel(c *conn) {
	g.strangers.Remove(c.access.place)
	c.access.place = nil
	c.access.expelled.Store(true)
	c.access.cancel()
	c.socket.interrupt()
}

// expelOverdue ends the strangers that have missed their deadline. One that waits for the verdict on its login is not
// to blame, and stays for as long as its client does: after a start, many slow hashes may be ahead of it.
func (s *Server) expelOverdue() {
	g := s.guard
	if g == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for next := g.strangers.Front(); next != nil; {
		c := next.Value.(*conn)
		if time.Since(c.access.since) < g.admitWithin {
			return
		}
		next = next.Next()
		if !c.access.awaitsVerdict.Load() || c.socket.peerClosed() {
			g.expel(c)
		}
	}
}

// makeRoom reports whether another connection may be served. At the limit it takes the place of the oldest stranger,
// so that strangers cannot keep clients out. The caller holds Server.mu.
func (s *Server) makeRoom() bool {
	excess := len(s.conns) - s.opt.MaxConnections
	if excess < 0 && !s.memory.full() {
		return true
	}
	if s.guard == nil || excess >= maxReplaced || s.guard.strangers.Len() == 0 {
		return false
	}
	oldest := s.guard.strangers.Front().Value.(*conn)
	oldest.access.replaced.Store(true)
	s.guard.expel(oldest)
	return true
}

// answerExpelled tells a stranger why its connection ends. One that has sent nothing may be a health check, and is
// not counted.
func (c *conn) answerExpelled() {
	if c.protocol != protocolUnknown && c.ready() {
		c.closeWith(causeUnauthenticated, lineLoginLate)
		c.phase.on(eventExpel)
	}
}

// enterCensus counts a connection once it has made a request other than those that lead up to a binary login.
func (c *conn) enterCensus() {
	a := c.access
	if a.counted == nil && !a.stranger && !(c.protocol == protocolBinary && precedesLogin(c.request.opcode)) {
		a.countAs(&c.server.guard.census[a.transport][0])
		if c.server.opt.Security.Users != nil && c.cannotLogIn() {
			c.server.guard.skippedLogins.Do(func() {
				c.server.opt.Logger.Warn("a client on a Unix socket has not logged in, so no user's rules apply to it",
					"fix", fixSocketLogin, "client", c.clientAddr().String())
			})
		}
	}
}

const fixSocketLogin = "libmemcached (PHP memcached, pylibmc) sends no login on a Unix socket: connect it over TCP; " +
	"give any other client a user and password from KAI_AUTH_FILE"

// cannotLogIn reports whether the client may be libmemcached on a Unix socket, which skips its SASL login there.
func (c *conn) cannotLogIn() bool { return c.protocol == protocolBinary && c.socket.isUnix() }

// countAs moves the connection to another count, which may be nil.
func (a *access) countAs(to *connectionCount) {
	if to == a.counted {
		return
	}
	if a.counted != nil {
		a.counted.open.Add(-1)
	}
	if a.counted = to; to != nil {
		to.open.Add(1)
		to.total.Add(1)
	}
}

// unwatch releases the state of a connection that has ended.
func (c *conn) unwatch() {
	c.delist()
	c.access.cancel()
	c.access.countAs(nil)
}
