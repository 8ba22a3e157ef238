package datactl

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"

	"kai/node/internal/base/oneline"
	"kai/node/internal/base/unixsocket"
)

// ErrDenied means that the server refused the credentials, requires some, or does not let the user make the request.
var ErrDenied = errors.New("access denied")

// settings are the names under which a user configures a server.
type settings struct{ address, credential, authority, name, certificate string }

func (s Server) settings() settings {
	if s.IsSource {
		return settings{
			address: "--from-memcached", credential: "--from-auth-file to a file with",
			authority: "--from-tls-ca-file", name: "--from-tls-name",
			certificate: "--from-tls-cert-file and --from-tls-key-file",
		}
	}
	return settings{
		address: "--server", credential: "KAI_CLI_AUTH, or the file in KAI_CLI_AUTH_FILE, to",
		authority: "KAI_CLI_TLS_CA_FILE", name: "KAI_CLI_TLS_NAME",
		certificate: "KAI_CLI_TLS_CERT_FILE and KAI_CLI_TLS_KEY_FILE",
	}
}

// denial returns the ErrDenied for the reason of a CLIENT_ERROR, or nil if that is not about access.
func (s Server) denial(reason string) error {
	deny := func(format string, args ...any) error {
		return fmt.Errorf("%w at %s: %s", ErrDenied, s.Addr, fmt.Sprintf(format, args...))
	}
	reason = oneline.Of(reason, 200)
	aboutLogin := strings.HasPrefix(reason, "unauthenticated") || strings.HasPrefix(reason, "auth") ||
		strings.HasPrefix(reason, "bad authentication")
	switch {
	case strings.HasPrefix(reason, "TLS required"):
		return deny("the server requires TLS; put tls:// before the address in %s", s.settings().address)
	case strings.HasPrefix(reason, "access denied"):
		return deny("%s; use another user, or change this one's rules in the nodes' KAI_AUTH_FILE",
			strings.TrimPrefix(reason, "access denied: "))
	case aboutLogin && s.User == "": // the server takes any set for a login, so its reason would mislead
		return deny("the server requires a login, and no credential was given; set %s USER:PASSWORD",
			s.settings().credential)
	case aboutLogin:
		return deny("%s; set %s a valid USER:PASSWORD", reason, s.settings().credential)
	}
	return nil
}

// connectionError classifies a failure to read or write. A server refuses a client's certificate with an alert, which
// in TLS 1.3 arrives after the handshake.
func (c *conn) connectionError(err error) error {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" &&
		strings.Contains(op.Err.Error(), "certificate") {
		return fmt.Errorf("%w at %s: %w; set %s to a valid client certificate",
			ErrDenied, c.server.Addr, op, c.server.settings().certificate)
	}
	return &brokenError{c.server.Addr, err}
}

// HostOf returns the name that the certificate of the server at addr must have.
func HostOf(addr string) string {
	if _, ok := unixsocket.Path(addr); ok {
		return "localhost"
	}
	host, _, _ := net.SplitHostPort(addr)
	return host
}

// startTLS runs the handshake on a new connection.
func (c *conn) startTLS(ctx context.Context) error {
	config := c.server.TLS.Clone()
	config.ServerName = HostOf(c.server.Addr)
	secured := tls.Client(c.nc, config)
	ctx, cancel := context.WithTimeout(ctx, c.server.Timeout)
	defer cancel()
	err := secured.HandshakeContext(ctx)
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return fmt.Errorf("cannot trust %s: %w; set %s to its authority, and %s to a name in its certificate",
			c.server.Addr, err, c.server.settings().authority, c.server.settings().name)
	}
	if plain, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		if string(plain.RecordHeader[:]) == "ERROR" { // a node without a certificate sends CLIENT_ERROR
			return fmt.Errorf("%w with TLS at %s: it is at its connection limit, or has no certificate",
				ErrUnreachable, c.server.Addr)
		}
		return fmt.Errorf("%s answered without TLS: give it a certificate, or connect without TLS", c.server.Addr)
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
// a server without users refuses the command instead of storing the password. The request fills a binaryHeader.
func (c *conn) logIn() error {
	token := c.server.User + " " + c.server.Password
	switch line, err := c.ask("set auth none 0 %d\r\n%s", len(token), token); {
	case err != nil || string(line) == "STORED":
		return err
	case string(line) == "CLIENT_ERROR bad command line format":
		return errNoUsers
	default:
		return &ReplyError{string(line)}
	}
}
