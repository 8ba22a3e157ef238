// Package web implements the admin port: its server with access control and an audit log, and the console's page. The
// server gets its answers from a Source, and is not on the data path.
package web

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"
)

// Options configures a Server. Listener, Source and Logger are required.
type Options struct {
	// Listener takes connections; Run closes it.
	Listener net.Listener
	Source   Source
	// Logger also receives the audit log, whatever its level.
	Logger *slog.Logger
	// Access is nil for a port without tokens and TLS.
	Access *Access
	// Balancers may be nil. Its Skip removes a load balancer's header from a new connection, and returns any bytes of a
	// plaintext request that it has consumed. The caller's address stays that of the socket, so no header can claim
	// loopback.
	Balancers interface {
		Skip(net.Conn) (consumed []byte, err error)
	}
}

// Access protects the admin port.
type Access struct {
	// AdminTokens and ReadTokens are the accepted bearer tokens. With ReadTokens alone the port is read-only.
	AdminTokens, ReadTokens []string
	// Tokens, if set, replaces both lists. It is called for every request. A token in both lists is a read token.
	Tokens func() (admin, read []string)
	// ClusterTokens act as admin tokens while there are no others. Unlike those, they do not lock out local callers.
	ClusterTokens []string
	// Certificate, if set, turns on TLS. It is called for every handshake.
	Certificate func() *tls.Certificate
	// OnWrongToken, if set, is called for each request with a token that is not accepted.
	OnWrongToken func()
}

// Server answers on the admin port.
type Server struct {
	o        Options
	guard    *guard
	listener *listener
	http     http.Server
}

// Limits of a request. They keep forgotten or hostile clients from holding connections for ever;
// honest answers are small and come from memory.
const (
	headerTimeout = 5 * time.Second // includes the TLS handshake
	readTimeout   = 10 * time.Second
	writeTimeout  = 30 * time.Second
	idleTimeout   = 2 * time.Minute
	stopTimeout   = 3 * time.Second
	maxHeader     = 16 << 10
)

// New makes a server; it starts nothing.
func New(o Options) *Server {
	g := newGuard(routes, o)
	return &Server{o: o, guard: g, listener: newListener(o, g.refusals), http: http.Server{
		Handler:                      withHeaders(g),
		ConnContext:                  withConn,
		DisableGeneralOptionsHandler: true, // it would answer OPTIONS * without a token
		ReadHeaderTimeout:            headerTimeout,
		ReadTimeout:                  readTimeout,
		WriteTimeout:                 writeTimeout,
		IdleTimeout:                  idleTimeout,
		MaxHeaderBytes:               maxHeader,
		ErrorLog:                     slog.NewLogLogger(o.Logger.Handler(), slog.LevelDebug),
	}}
}

// Run serves until ctx ends, then lets requests under way finish for at most 3 s, closes what is
// left, and returns nil. It returns an error if the listener fails. Call it once.
func (s *Server) Run(ctx context.Context) error {
	defer s.guard.audit.flush()
	failed := make(chan error, 1)
	go func() { failed <- s.http.Serve(s.listener) }()
	select {
	case err := <-failed:
		return fmt.Errorf("console: serve: %w", err)
	case <-ctx.Done():
	}
	stop, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	if err := s.http.Shutdown(stop); err != nil {
		s.o.Logger.Debug("console: requests aborted at shutdown", "error", err)
		_ = s.http.Close()
	}
	if err := <-failed; !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("console: serve: %w", err)
	}
	return nil
}
