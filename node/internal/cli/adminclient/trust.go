package adminclient

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"slices"
	"time"

	"kai/node/internal/base/secure"
	"kai/node/internal/host/config"
)

// trust verifies the certificates of admin ports. Commands reach nodes at loopback and at the addresses that an
// autoscaling group assigns, which a certificate rarely names, so the dialed host is only one of the accepted names.
type trust struct {
	roots *x509.CertPool // nil for the system's
	// names are accepted from every node.
	names []string
	// own is the certificate in KAI_ADMIN_TLS_CERT_FILE. Whoever has its key is this node or shares its files.
	own *x509.Certificate
	// unverifiable is the address of the node on this machine, if its files may not hold the certificate that it serves.
	unverifiable string
}

// reloadTime is how long a node may take to start using new files.
const reloadTime = 5 * secure.PollInterval

// newTrust takes the address that the command starts with. isOwn says that it is the node that cfg configures.
func newTrust(cfg config.Config, firstAddr string, isOwn bool) (*trust, error) {
	t := &trust{}
	if cfg.AdminTLSCAFile != "" {
		pool, err := secure.WatchCertPool(secure.File{Variable: "KAI_ADMIN_TLS_CA_FILE", Path: cfg.AdminTLSCAFile})
		if err != nil {
			return nil, err
		}
		t.roots = *pool.Get()
	}
	if cfg.AdminTLSName != "" {
		t.names = append(t.names, cfg.AdminTLSName)
	}
	t.acceptNames(hostOf(firstAddr))
	if cfg.AdminTLSCertFile == "" {
		return t, nil
	}
	if t.own = readLeaf(cfg.AdminTLSCertFile); t.own != nil { // the command's user may not be allowed to read the key
		t.acceptNames(t.own.DNSNames...)
	}
	// A node keeps its previous certificate while the files are broken, expired or new. Its health check must not fail
	// then, and kai status must be able to report it.
	pair, err := cfg.WatchAdminCertificate()
	broken := err != nil || time.Now().After(pair.State().Expires)
	if isOwn && (broken || isNew(cfg.AdminTLSCertFile) || isNew(cfg.AdminTLSKeyFile)) && isThisMachine(firstAddr) {
		t.unverifiable = firstAddr
	}
	return t, nil
}

// acceptNames skips what does not identify a cluster.
func (t *trust) acceptNames(names ...string) {
	for _, name := range names {
		if net.ParseIP(name) == nil && name != "localhost" && name != "" {
			t.names = append(t.names, name)
		}
	}
}

// readLeaf returns the first certificate of a PEM file, or nil.
func readLeaf(path string) *x509.Certificate {
	leaf, err := secure.WatchLeaf(secure.File{Path: path})
	if err != nil {
		return nil
	}
	return *leaf.Get()
}

// isThisMachine reports whether a connection to addr stays on this machine. KAI_ADMIN_LISTEN can also point a command
// to another one.
func isThisMachine(addr string) bool {
	host := hostOf(addr)
	ip := net.ParseIP(host)
	if host == "localhost" || ip.IsLoopback() {
		return true
	}
	own, _ := net.InterfaceAddrs() // without the list, the node is verified
	return slices.ContainsFunc(own, func(a net.Addr) bool {
		network, ok := a.(*net.IPNet)
		return ok && network.IP.Equal(ip)
	})
}

func isNew(path string) bool {
	info, err := os.Stat(path)
	return err == nil && time.Since(info.ModTime()).Abs() < reloadTime
}

func (t *trust) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	dialer := tls.Dialer{Config: &tls.Config{
		MinVersion: tls.VersionTLS12, ServerName: hostOf(addr),
		InsecureSkipVerify: true, // VerifyConnection replaces the check against a single name
		VerifyConnection: func(s tls.ConnectionState) error {
			if err := t.verify(addr, s.PeerCertificates); err != nil {
				return &tls.CertificateVerificationError{UnverifiedCertificates: s.PeerCertificates, Err: err}
			}
			return nil
		},
	}}
	return dialer.DialContext(ctx, network, addr)
}

// verify checks the chain, which is never empty, that the node at addr presents.
func (t *trust) verify(addr string, chain []*x509.Certificate) error {
	leaf := chain[0]
	if addr == t.unverifiable || t.own != nil && leaf.Equal(t.own) {
		return nil
	}
	intermediates := x509.NewCertPool()
	for _, c := range chain[1:] {
		intermediates.AddCert(c)
	}
	_, err := leaf.Verify(x509.VerifyOptions{Roots: t.roots, Intermediates: intermediates})
	if invalid, ok := err.(x509.CertificateInvalidError); ok && invalid.Reason == x509.Expired {
		return fmt.Errorf("%w; renew the node's KAI_ADMIN_TLS_CERT_FILE", err)
	} else if err != nil {
		return fmt.Errorf("%w; set KAI_ADMIN_TLS_CA_FILE to the authority that issued the node's certificate", err)
	}
	err = leaf.VerifyHostname(hostOf(addr))
	if err == nil || slices.ContainsFunc(t.names, func(name string) bool { return leaf.VerifyHostname(name) == nil }) {
		return nil
	}
	return fmt.Errorf("%w; set KAI_ADMIN_TLS_NAME to a name in the nodes' certificates", err)
}
