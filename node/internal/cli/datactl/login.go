package datactl

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
)

// ErrDenied means that the server refused the credentials, requires some, or does not let the user make the request.
var ErrDenied = errors.New("access denied")

// denial returns the advice for a reply that is ErrDenied, or "".
func denial(line string) string {
	switch reason, _ := strings.CutPrefix(line, "CLIENT_ERROR "); {
	case strings.HasPrefix(reason, "TLS required"):
		return "put tls:// before the server's address"
	case strings.HasPrefix(reason, "access denied"):
		return "use another user, or change this one's rules in the nodes' KAI_AUTH_FILE"
	case strings.HasPrefix(reason, "unauthenticated"), strings.HasPrefix(reason, "auth"),
		strings.HasPrefix(reason, "bad authentication"):
		return "set KAI_CLI_AUTH or KAI_CLI_AUTH_FILE (for --from-memcached, --from-auth-file) to a valid USER:PASSWORD"
	}
	return ""
}

// Is makes a refusal of access match ErrDenied.
func (e *ReplyError) Is(target error) bool { return target == ErrDenied && denial(e.Line) != "" }

// connectionError classifies a failure to read or write. A server refuses a client's certificate with an alert, which
// in TLS 1.3 arrives after the handshake.
func (c *conn) connectionError(err error) error {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" &&
		strings.Contains(op.Err.Error(), "certificate") {
		return fmt.Errorf("%w at %s: %w; set KAI_CLI_TLS_CERT_FILE and KAI_CLI_TLS_KEY_FILE to a valid client certificate",
			ErrDenied, c.server.Addr, op.Err)
	}
	return &brokenError{c.server.Addr, err}
}

// startTLS runs the handshake on a new connection.
func (c *conn) startTLS(ctx context.Context) error {
	config := c.server.TLS.Clone()
	config.ServerName, _, _ = net.SplitHostPort(c.server.Addr)
	secured := tls.Client(c.nc, config)
	ctx, cancel := context.WithTimeout(ctx, c.server.Timeout)
	defer cancel()
	err := secured.HandshakeContext(ctx)
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return fmt.Errorf("cannot trust %s: %w; set KAI_CLI_TLS_CA_FILE to its authority, and "+
			"KAI_CLI_TLS_NAME to a name in its certificate", c.server.Addr, err)
	}
	if _, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		return fmt.Errorf("%s answered without TLS: it has no certificate, or is at its connection limit", c.server.Addr)
	}
	if err != nil {
		return c.connectionError(err)
	}
	c.nc = secured
	return nil
}

// errNoUsers means that the server does not authenticate clients.
var errNoUsers = errors.New("the server has no users")

// logIn sends memcached's set that authenticates. A server with users ignores its flags. They are no number, so that
// a server without users refuses the command instead of storing the password.
func (c *conn) logIn() error {
	token := c.server.User + " " + c.server.Password
	switch line, err := c.ask("set auth x 0 %d\r\n%s", len(token), token); {
	case err != nil || string(line) == "STORED":
		return err
	case string(line) == "CLIENT_ERROR bad command line format":
		return errNoUsers
	default:
		return &ReplyError{string(line)}
	}
}
