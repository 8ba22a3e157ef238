package main

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"strconv"
	"strings"

	"kai/node"
	"kai/node/internal/base/secure"
	"kai/node/internal/base/textfile"
	"kai/node/internal/base/unixsocket"
	"kai/node/internal/cli/datactl"
	"kai/node/internal/frontend/users"
)

// tlsScheme selects TLS in a server's address.
const tlsScheme = "tls://"

// server returns the server that a data command uses, with the credentials of the environment. Without --server it is
// the node of that environment.
func (a app) server(f *dataFlags) (datactl.Server, error) {
	s, err := a.findServer(f)
	if err != nil {
		return s, failed{exitUsage, err}
	}
	if users.Padded(s.Password) {
		_, _ = fmt.Fprintln(a.stderr, "warning: the password in KAI_CLI_AUTH or KAI_CLI_AUTH_FILE starts or ends with "+
			"white space; remove it, unless the node's KAI_AUTH_FILE has it too")
	}
	return s, nil
}

func (a app) findServer(f *dataFlags) (s datactl.Server, err error) {
	c, err := a.dataConfig(f)
	if err != nil {
		return s, err
	}
	addr, useTLS, err := parseServer("--server", cmp.Or(f.server, c.Listen.Dial()))
	if err != nil {
		return s, err
	}
	s = datactl.Server{Addr: addr, Timeout: f.timeout}
	if settings := targetTLS(c); useTLS || c.TLSCertFile != "" || settings.isSet() {
		if s.TLS, err = settings.config(addr); err != nil {
			return s, err
		}
	}
	switch auth := a.environ["KAI_CLI_AUTH"]; {
	case c.CLIAuthFile != "":
		s.User, s.Password, err = readCredential("KAI_CLI_AUTH_FILE", c.CLIAuthFile)
	case auth != "":
		if s.User, s.Password, err = users.Credential([]byte(auth)); err != nil {
			err = fmt.Errorf("KAI_CLI_AUTH %w", err)
		}
	}
	if err == nil && c.TLSCertFile != "" {
		err = trustOnly(s.TLS, c.TLSCertFile)
	}
	return s, err
}

// dataConfig loads the environment. With --server, the settings of a node are ignored.
func (a app) dataConfig(f *dataFlags) (node.Config, error) {
	environ := maps.Clone(a.environ)
	maps.DeleteFunc(environ, func(name, _ string) bool {
		return f.server != "" && strings.HasPrefix(name, "KAI_") && !strings.HasPrefix(name, "KAI_CLI_")
	})
	return node.Load(environ)
}

// parseServer parses the value of a flag that names a server.
func parseServer(flag, value string) (addr string, useTLS bool, err error) {
	addr, useTLS = strings.CutPrefix(value, tlsScheme)
	if path, ok := unixsocket.Path(addr); ok {
		return unixsocket.Scheme + path, useTLS, nil
	}
	if name, ok := strings.CutPrefix(addr, unixsocket.Scheme); ok && strings.Trim(name, "0123456789") != "" {
		return "", false, fmt.Errorf("%s has a socket without a directory; use a path such as unix:./kai.sock", flag)
	}
	if addr == "" || strings.ContainsAny(addr, "/@, ") { // the value is not repeated, because a URL may hold a password
		return "", false, fmt.Errorf("%s takes one HOST:PORT, tls://HOST:PORT or unix:PATH: the address of a "+
			"memcache port, not a URL or the admin port", flag)
	}
	return withMemcachePort(addr), useTLS, nil
}

// withMemcachePort completes a bare host or a bare port.
func withMemcachePort(addr string) string {
	if _, err := strconv.ParseUint(addr, 10, 16); err == nil {
		return "127.0.0.1:" + addr
	}
	if _, _, err := net.SplitHostPort(addr); err != nil {
		return net.JoinHostPort(strings.Trim(addr, "[]"), "11211")
	}
	return addr
}

// tlsSettings configure TLS to one server.
type tlsSettings struct {
	authority, certificate, key secure.File
	// name is accepted in the server's certificate, besides the host that is dialed.
	name string
}

func targetTLS(c node.Config) tlsSettings {
	return tlsSettings{
		authority:   secure.File{Variable: "KAI_CLI_TLS_CA_FILE", Path: c.CLITLSCAFile},
		certificate: secure.File{Variable: "KAI_CLI_TLS_CERT_FILE", Path: c.CLITLSCertFile},
		key:         secure.File{Variable: "KAI_CLI_TLS_KEY_FILE", Path: c.CLITLSKeyFile},
		name:        c.CLITLSName,
	}
}

func (t tlsSettings) isSet() bool {
	return t.authority.Path != "" || t.certificate.Path != "" || t.name != ""
}

func (t tlsSettings) config(addr string) (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if t.authority.Path != "" {
		pool, err := secure.WatchCertPool(t.authority)
		if err != nil {
			return nil, err
		}
		config.RootCAs = *pool.Get()
	}
	if t.certificate.Path != "" {
		pair, err := secure.WatchKeyPair(t.certificate, t.key)
		if err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{*pair.Get()}
	}
	if t.name != "" {
		acceptNames(config, datactl.HostOf(addr), t.name)
	}
	return config, nil
}

// acceptNames makes config accept a certificate that has either of two names.
func acceptNames(config *tls.Config, host, name string) {
	config.InsecureSkipVerify = true // VerifyConnection replaces the check against a single name
	config.VerifyConnection = func(state tls.ConnectionState) error {
		leaf := state.PeerCertificates[0]
		options := x509.VerifyOptions{DNSName: name, Roots: config.RootCAs, Intermediates: x509.NewCertPool()}
		if leaf.VerifyHostname(host) == nil {
			options.DNSName = host
		}
		for _, intermediate := range state.PeerCertificates[1:] {
			options.Intermediates.AddCert(intermediate)
		}
		if _, err := leaf.Verify(options); err != nil {
			return &tls.CertificateVerificationError{UnverifiedCertificates: state.PeerCertificates, Err: err}
		}
		return nil
	}
}

// trustOnly makes config accept exactly the first certificate of a file. A command reaches the local node by an
// address that its certificate need not name.
func trustOnly(config *tls.Config, path string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("KAI_TLS_CERT_FILE: %w; make it readable, or name the node with --server", err)
	}
	_, rest, _ := bytes.Cut(textfile.Decode(text), []byte("-----BEGIN CERTIFICATE-----"))
	leaf, _ := pem.Decode(append([]byte("-----BEGIN CERTIFICATE-----"), rest...))
	config.InsecureSkipVerify = true
	config.VerifyConnection = func(state tls.ConnectionState) error {
		if leaf == nil || !bytes.Equal(state.PeerCertificates[0].Raw, leaf.Bytes) {
			return &tls.CertificateVerificationError{Err: errors.New("it is not the one in KAI_TLS_CERT_FILE")}
		}
		return nil
	}
	return nil
}

// readCredential omits the path from its errors, because the password may have been given in its place.
func readCredential(source, path string) (user, password string, err error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return "", "", fmt.Errorf("%s: cannot read the file: %w; check its path and permissions", source, errors.Unwrap(err))
	}
	if user, password, err = users.Credential(textfile.Decode(text)); err != nil {
		err = fmt.Errorf("%s %w", source, err)
	}
	return user, password, err
}
