// Package datactl implements the commands that move data in and out of a cluster: get, set, delete, keys, export,
// import, compare and move. It speaks the memcache protocol, so it works through a load balancer, and reads from
// memcached.
package datactl

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v7"

	"kai/node/internal/base/oneline"
	"kai/node/internal/base/unixsocket"
)

// Record is a key with its value.
type Record struct {
	Key, Value []byte
	Flags      uint32
	// Expires is in Unix seconds; 0 means never. As in the protocol, up to 30 days count from the time of storing.
	Expires int64
	// Deleted makes the record the deletion of its key. Only files have such records.
	Deleted bool
	// dumped means that the record comes from a dump of a memcached.
	dumped bool
}

// Server is a memcache server, or a load balancer in front of several.
type Server struct {
	Addr string
	// Timeout bounds the wait for any progress on a connection, and the retries of one request.
	Timeout time.Duration
	// TLS is nil for plaintext. The server's name is the host of Addr.
	TLS *tls.Config
	// User, if not empty, authenticates with Password.
	User, Password string
	// IsSource means that the flags of kai import --from-memcached configure the server, so errors name those.
	IsSource bool
	// KeepLRU makes bulk reads leave the eviction order of a memcached alone, if its release allows that. Such a read
	// claims the recache of a stale value, which a classic get does not.
	KeepLRU bool
	// exactListing makes a listing fail if the server has only a method that can miss keys.
	exactListing bool
	traits
	allowance allowance // see Greet
}

// ErrUnreachable means that no connection could be opened.
var ErrUnreachable = errors.New("no server answers")

// ErrNotReady means that the node has no cluster yet.
var ErrNotReady = errors.New("the node is not ready")

// ReplyError is a reply that reports a failure or that the request does not allow.
type ReplyError struct{ Line string }

// serverAdvice matches the next step that ends some replies.
var serverAdvice = regexp.MustCompile(`[:;] (check|see) kai .*`)

func (e *ReplyError) Error() string {
	reply := fmt.Sprintf("the server replied %q", e.Line[:min(len(e.Line), 200)])
	switch {
	case e.Is(ErrNotReady):
		return reply + "; start the cluster's other nodes, and see kai doctor"
	case e.says("quorum", "too few replicas", "no replica of the partition", "the coordinator did not answer"):
		return fmt.Sprintf("the cluster lacks a quorum (%s); restart the missing nodes on their disks, "+
			"and see kai doctor", oneline.Of(serverAdvice.ReplaceAllString(e.Line, ""), 200))
	case strings.HasPrefix(e.Line, "HTTP/"):
		return reply + "; this is an HTTP port, so use the node's memcache port (KAI_LISTEN)"
	}
	return reply
}

// Is makes the reply of a node without a cluster match ErrNotReady.
func (e *ReplyError) Is(target error) bool {
	return target == ErrNotReady && e.says("not bootstrapped")
}

// says reports whether the reply is a failure of the server with one of the given details.
func (e *ReplyError) says(details ...string) bool {
	return strings.HasPrefix(e.Line, "SERVER_ERROR") &&
		slices.ContainsFunc(details, func(detail string) bool { return strings.Contains(e.Line, detail) })
}

// temporary reports whether the same request may succeed later.
func temporary(err error) bool {
	var reply *ReplyError
	if errors.As(err, &reply) {
		return strings.HasPrefix(reply.Line, "BUSY") ||
			strings.HasPrefix(reply.Line, "ERROR Too many open connections") ||
			strings.HasPrefix(reply.Line, "ERROR locked") || // memcached is growing its hash table
			strings.Contains(reply.Line, "(not applied)") || strings.Contains(reply.Line, "(outcome unknown)")
	}
	var broken *brokenError
	return errors.As(err, &broken) || errors.Is(err, ErrUnreachable)
}

// Unanswered reports whether err means that the cluster could not answer, rather than that its answer was negative.
func Unanswered(err error) bool {
	if reply, ok := errors.AsType[*ReplyError](err); ok && strings.HasPrefix(reply.Line, "SERVER_ERROR") {
		return !reply.says("too large", "storage limit; ")
	}
	return temporary(err)
}

// brokenError is a failure of the connection.
type brokenError struct {
	addr string
	err  error
}

func (e *brokenError) Error() string {
	if errors.Is(e.err, os.ErrDeadlineExceeded) {
		return e.addr + " did not answer in time; if it is a Kai node, restart any missing nodes, and see kai doctor"
	}
	return fmt.Sprintf("the connection to %s failed: %v; if it is a Kai node, see kai doctor", e.addr, e.err)
}

func (e *brokenError) Unwrap() error { return e.err }

// conn is a connection that reconnects between the attempts of retry.
type conn struct {
	server  Server
	nc      net.Conn
	release func() bool
	r       *bufio.Reader
	w       *bufio.Writer
	bulk    bool // kai_bulk has been sent
	// progressed means that the current attempt has done part of its work.
	progressed bool
}

// unconnected returns a conn that connects in its first retry.
func (s Server) unconnected() *conn {
	c := &conn{server: s}
	c.r, c.w = bufio.NewReaderSize(c, 64<<10), bufio.NewWriterSize(c, 64<<10)
	return c
}

// connect opens a connection and authenticates. A server without users is used without a login, so that one set of
// credentials works throughout a migration.
func (c *conn) connect(ctx context.Context) error {
	err := c.open(ctx)
	if err == nil && c.server.User != "" {
		if err = c.logIn(); err == errNoUsers {
			c.close() // an older memcached has taken the login's value for a command
			err = c.open(ctx)
		}
	}
	if err != nil {
		c.close()
	}
	return err
}

func (c *conn) open(ctx context.Context) error {
	network, addr := "tcp", c.server.Addr
	if path, ok := unixsocket.Path(addr); ok {
		network, addr = "unix", path
	}
	nc, err := (&net.Dialer{Timeout: c.server.Timeout}).DialContext(ctx, network, addr)
	if err != nil {
		return fmt.Errorf("%w at %s: %w", ErrUnreachable, c.server.Addr, err)
	}
	c.nc, c.release = nc, context.AfterFunc(ctx, func() { nc.Close() })
	c.bulk = false
	c.r.Reset(c)
	c.w.Reset(c)
	if c.server.TLS != nil {
		return c.startTLS(ctx)
	}
	return nil
}

func (c *conn) close() {
	if c.nc != nil {
		c.release()
		c.nc.Close()
		c.nc = nil
	}
}

func (c *conn) Read(p []byte) (int, error)  { return c.transfer(c.nc.Read, p) }
func (c *conn) Write(p []byte) (int, error) { return c.transfer(c.nc.Write, p) }

func (c *conn) transfer(call func([]byte) (int, error), p []byte) (int, error) {
	_ = c.nc.SetDeadline(time.Now().Add(c.server.Timeout)) // fails only if the call does too
	n, err := call(p)
	if err != nil {
		err = c.connectionError(err)
	}
	return n, err
}

// retry repeats attempt on a new connection while it fails temporarily, until it has made no progress for the
// server's Timeout.
func (c *conn) retry(ctx context.Context, attempt func() error) error {
	pauses := backoff.NewExponentialBackOff()
	pauses.InitialInterval, pauses.MaxInterval = 50*time.Millisecond, 2*time.Second
	var firstFailure time.Time
	for {
		var err error
		if c.progressed = false; c.nc == nil {
			err = c.connect(ctx)
		}
		if err == nil {
			err = attempt()
		}
		if err == nil {
			return nil
		}
		c.close()
		if firstFailure.IsZero() || c.progressed {
			firstFailure = time.Now()
			pauses.Reset()
		}
		if ctx.Err() == nil && (!temporary(err) || time.Since(firstFailure) >= c.server.Timeout) {
			return c.server.explainTimeout(ctx, err)
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(pauses.NextBackOff()):
		}
	}
}

// line reads a line without its end. It is valid until the next read. A refusal of access is an error.
func (c *conn) line() ([]byte, error) {
	line, err := c.r.ReadSlice('\n')
	if errors.Is(err, bufio.ErrBufferFull) {
		return nil, &ReplyError{string(line)}
	}
	line = bytes.TrimRight(line, "\r\n")
	if reason, refused := bytes.CutPrefix(line, []byte("CLIENT_ERROR ")); refused && err == nil {
		err = c.server.denial(string(reason))
	}
	return line, err
}

// ask sends a command and reads the first line of its reply.
func (c *conn) ask(format string, args ...any) ([]byte, error) {
	fmt.Fprintf(c.w, format+"\r\n", args...)
	if err := c.w.Flush(); err != nil {
		return nil, err
	}
	return c.line()
}

// needsBase64 reports whether key cannot be written in a classic command.
func needsBase64(key []byte) bool {
	return slices.ContainsFunc(key, func(b byte) bool { return b <= ' ' || b == 0x7f })
}

// metaKey returns the words that name key in a meta command without a data block.
func metaKey(key []byte) string {
	if needsBase64(key) {
		return encode(key) + " b"
	}
	return string(key)
}

func encode(key []byte) string { return base64.StdEncoding.EncodeToString(key) }
