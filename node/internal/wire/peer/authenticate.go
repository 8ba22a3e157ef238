package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"time"

	"kai/node/internal/base/secure"
)

// maxHandshakes is how many connections a server with TLS lets wait for authentication.
const maxHandshakes = 256

const (
	needsTLS = "the receiving node requires TLS, and the connecting node used plaintext; give all nodes the same " +
		"KAI_CLUSTER_SECRET, and change KAI_CLUSTER_TLS_MODE one step at a time (accept, send, require)"
	lacksTLS = "the connecting node uses TLS, and the receiving node has no KAI_CLUSTER_SECRET; " +
		"give all nodes the secret with KAI_CLUSTER_TLS_MODE=accept before any uses send or require"
)

// tlsGreeting starts a TLS client's first record.
var tlsGreeting = []byte{0x16, 3, 1}

// authenticate returns the connection on which to read the hello: conn itself, or TLS over it.
func (s *Server) authenticate(ctx context.Context, conn net.Conn) (net.Conn, error) {
	if s.opts.TLS == nil {
		return conn, nil
	}
	if err := conn.SetDeadline(time.Now().Add(s.opts.HandshakeTimeout)); err != nil {
		return nil, err
	}
	isTLS, err := secure.StartsWithTLS(conn)
	switch {
	case errors.Is(err, errors.ErrUnsupported): // not the kernel's socket
	case err != nil:
		return nil, err
	case !isTLS && s.opts.AcceptPlaintext:
		return conn, nil
	case !isTLS:
		return nil, refuseInPlaintext(conn, needsTLS)
	}
	source := secure.Source(conn.RemoteAddr().String())
	if err := s.failures.Wait(ctx, source); err != nil {
		return nil, err
	}
	protected, err := handshakeTLS(conn, tls.Server, s.opts.TLS)
	if err == nil {
		return protected, nil
	}
	if interrupted(err) { // says nothing about the credential, so others from this source are not delayed
		return nil, err
	}
	s.failures.Fail(source)
	linger(conn)
	return nil, refusedByTLS(err)
}

// refuseInPlaintext sends a refusal that every release logs. It names neither the node nor the cluster.
func refuseInPlaintext(conn net.Conn, text string) error {
	no := &RefusedError{Code: Unauthenticated, Text: text}
	_, _ = conn.Write(appendRefuse(nil, no))
	linger(conn)
	return no
}

// linger lets the peer read a refusal and close first, until conn's deadline. A close with unread bytes would reset
// the connection and might destroy the refusal.
func linger(conn net.Conn) {
	if half, ok := conn.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
		_, _ = io.CopyN(io.Discard, conn, maxHandshakeBytes)
	}
}

// authenticate returns the connection on which to send the hello. It never falls back to plaintext.
func (c *Client) authenticate(conn net.Conn) (net.Conn, error) {
	if c.opts.TLS == nil {
		return conn, nil
	}
	if err := conn.SetDeadline(time.Now().Add(c.opts.HandshakeTimeout)); err != nil {
		return nil, err
	}
	protected, err := handshakeTLS(conn, tls.Client, c.opts.TLS)
	if err == nil {
		return protected, nil
	}
	if interrupted(err) {
		return nil, fmt.Errorf("the TLS handshake did not finish (%w); if this lasts, check that the peer runs a "+
			"release with TLS and has KAI_CLUSTER_SECRET", err)
	}
	if _, plaintext := errors.AsType[tls.RecordHeaderError](err); plaintext {
		return nil, &RefusedError{Code: Unauthenticated, Text: lacksTLS, Remote: true}
	}
	return nil, refusedByTLS(err)
}

// interrupted reports whether a handshake ended without a verdict.
func interrupted(err error) bool {
	for _, cause := range []error{
		io.EOF, io.ErrUnexpectedEOF, io.ErrClosedPipe, net.ErrClosed, os.ErrDeadlineExceeded,
	} {
		if errors.Is(err, cause) {
			return true
		}
	}
	_, fromKernel := errors.AsType[syscall.Errno](err)
	return fromKernel
}

// isAlert reports whether err is a TLS alert from the peer. In TLS 1.3, a client learns that its certificate was
// refused only when it first reads.
func isAlert(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error"
}

func refusedByTLS(err error) *RefusedError {
	if isAlert(err) {
		return &RefusedError{Code: Unauthenticated, Remote: true, Text: fmt.Sprintf("it does not accept this node's "+
			"credential (%v); compare KAI_CLUSTER_SECRET or the certificates on both nodes, and see the peer's log", err)}
	}
	return &RefusedError{Code: Unauthenticated, Text: err.Error()}
}
