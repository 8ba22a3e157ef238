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
	"kai/node/internal/cli/datactl"
	"kai/node/internal/security/secure"
	"kai/node/internal/security/users"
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
	addr, useTLS := strings.CutPrefix(cmp.Or(f.server, c.Listen.Dial()), tlsScheme)
	s = datactl.Server{Addr: withMemcachePort(addr), Timeout: f.timeout}
	if useTLS || c.TLSCertFile != "" || c.CLITLSCAFile != "" || c.CLITLSCertFile != "" || c.CLITLSName != "" {
		if s.TLS, err = clientTLS(c); err != nil {
			return s, err
		}
		if c.CLITLSName != "" {
			acceptName(s, c.CLITLSName)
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

// sourceServer returns the server from which kai import reads. It shares the target's TLS files, but not its password.
func (a app) sourceServer(f *dataFlags, addr, authFile string) (s datactl.Server, err error) {
	addr, useTLS := strings.CutPrefix(addr, tlsScheme)
	s = datactl.Server{Addr: withMemcachePort(addr), Timeout: f.timeout}
	c, err := a.dataConfig(f)
	if err == nil && useTLS {
		s.TLS, err = clientTLS(c)
	}
	if err == nil && authFile != "" {
		s.User, s.Password, err = readCredential("--from-auth-file", authFile)
	}
	if err != nil {
		return s, failed{exitUsage, err}
	}
	return s, nil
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

func clientTLS(c node.Config) (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if c.CLITLSCAFile != "" {
		pool, err := secure.WatchCertPool(secure.File{Variable: "KAI_CLI_TLS_CA_FILE", Path: c.CLITLSCAFile})
		if err != nil {
			return nil, err
		}
		config.RootCAs = *pool.Get()
	}
	if c.CLITLSCertFile != "" {
		pair, err := secure.WatchKeyPair(secure.File{Variable: "KAI_CLI_TLS_CERT_FILE", Path: c.CLITLSCertFile},
			secure.File{Variable: "KAI_CLI_TLS_KEY_FILE", Path: c.CLITLSKeyFile})
		if err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{*pair.Get()}
	}
	return config, nil
}

// acceptName makes s accept a certificate that has name in place of the host that is dialed.
func acceptName(s datactl.Server, name string) {
	host, _, _ := net.SplitHostPort(s.Addr)
	s.TLS.InsecureSkipVerify = true // VerifyConnection replaces the check against a single name
	s.TLS.VerifyConnection = func(state tls.ConnectionState) error {
		leaf := state.PeerCertificates[0]
		options := x509.VerifyOptions{DNSName: name, Roots: s.TLS.RootCAs, Intermediates: x509.NewCertPool()}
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
	_, rest, _ := bytes.Cut(text, []byte("-----BEGIN CERTIFICATE-----"))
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
	if user, password, err = users.Credential(text); err != nil {
		err = fmt.Errorf("%s %w", source, err)
	}
	return user, password, err
}
