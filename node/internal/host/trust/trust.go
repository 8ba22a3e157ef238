// Package trust turns a node's settings into the TLS configuration of its peer links and the keys of its gossip.
// docs/security-cluster.md describes the settings.
//
// A node has up to two credentials: the cluster secret, and an operator's certificate with the gossip key. It accepts
// each that is configured, and presents the operator's if it has a certificate.
package trust

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"kai/node/internal/base/secure"
	"kai/node/internal/host/config"
)

// Credentials protect a node's peer and gossip ports. The zero value protects nothing.
type Credentials struct {
	// Accept configures incoming links and Dial outgoing ones. nil means plaintext.
	Accept, Dial *tls.Config
	// AcceptPlaintext admits plaintext links beside TLS.
	AcceptPlaintext bool
	Gossip          Gossip
	// SecretIDs are the sorted public IDs of the cluster secrets.
	SecretIDs []string
	// Files must be polled, so that renewed certificates take effect.
	Files []secure.Reloadable
}

// Gossip says how gossip is encrypted.
type Gossip struct {
	// Keys all decrypt, and the first encrypts.
	Keys                           [][]byte
	AcceptPlaintext, SendPlaintext bool
}

// Load derives keys from the secrets and reads the certificate files.
func Load(cfg config.Config) (c Credentials, err error) {
	if c.Gossip, err = gossipFor(cfg); err != nil || !cfg.HasClusterCredential() {
		return c, err
	}
	v := verifier{name: cfg.ClusterTLSName}
	for _, secret := range cfg.ClusterSecret {
		a, err := deriveAuthority(secret.Bytes())
		if err != nil {
			return c, fmt.Errorf("KAI_CLUSTER_SECRET: %w", err)
		}
		v.derived, c.SecretIDs = append(v.derived, a), append(c.SecretIDs, a.id())
	}
	slices.Sort(c.SecretIDs)
	if cfg.ClusterTLSCAFile != "" {
		v.roots, err = secure.WatchCertPool(secure.File{Variable: "KAI_CLUSTER_TLS_CA_FILE", Path: cfg.ClusterTLSCAFile})
		if err != nil {
			return c, err
		}
		c.Files = append(c.Files, v.roots)
	}
	var own func() *tls.Certificate
	if cfg.ClusterTLSCertFile != "" {
		pair, err := watchOwn(cfg, v)
		if err != nil {
			return c, err
		}
		own, c.Files = pair.Get, append(c.Files, pair)
	} else {
		issued, err := v.derived[0].issue()
		if err != nil {
			return c, fmt.Errorf("cannot issue a certificate from KAI_CLUSTER_SECRET: %w", err)
		}
		own = func() *tls.Certificate { return issued }
	}
	c.Accept, c.AcceptPlaintext = tlsConfig(own, v), cfg.ClusterTLSMode.Migrating()
	if cfg.ClusterTLSMode != config.ClusterTLSAccept {
		c.Dial = c.Accept
	}
	return c, nil
}

// tlsConfig serves both directions.
func tlsConfig(own func() *tls.Certificate, v verifier) *tls.Config {
	return &tls.Config{
		MinVersion:           tls.VersionTLS13,
		GetCertificate:       func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return own(), nil },
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return own(), nil },
		// The standard verification needs a host name, a clock and fixed roots. VerifyConnection replaces it on both
		// sides. crypto/tls still checks that the peer holds its certificate's key.
		InsecureSkipVerify: true, //nolint:gosec // see above
		ClientAuth:         tls.RequireAnyClientCert,
		VerifyConnection:   func(s tls.ConnectionState) error { return v.verify(s.PeerCertificates) },

		SessionTicketsDisabled:      true,
		DynamicRecordSizingDisabled: true,
	}
}

// verifier decides which certificates belong to nodes of this cluster.
type verifier struct {
	derived []authority
	roots   *secure.Watched[*x509.CertPool] // nil without an operator's authority
	name    string
}

func (v verifier) verify(chain []*x509.Certificate) error {
	if len(chain) == 0 {
		return errors.New("the peer presented no certificate")
	}
	for _, a := range v.derived {
		if a.signed(chain[0]) {
			return nil
		}
	}
	switch {
	case chain[0].Issuer.CommonName == derivedIssuer:
		return errors.New("the peer uses a KAI_CLUSTER_SECRET that this node does not have; " +
			"each node must list the first secret of every other node")
	case v.roots == nil:
		return errors.New("the peer's certificate is not derived from KAI_CLUSTER_SECRET; " +
			"to accept it, set KAI_CLUSTER_TLS_CA_FILE")
	}
	if err := v.verifyIssued(chain); err != nil {
		return fmt.Errorf("the peer's certificate %w", err)
	}
	return nil
}

// verifyIssued checks a chain against the operator's authorities. Every node is both server and client, so both
// usages are required in both directions: a client certificate from the same authority does not make a node.
func (v verifier) verifyIssued(chain []*x509.Certificate) error {
	leaf := chain[0]
	if now := time.Now(); now.After(leaf.NotAfter) {
		return fmt.Errorf("expired at %s; renew it", leaf.NotAfter.UTC().Format(time.RFC3339))
	} else if now.Before(leaf.NotBefore) {
		return fmt.Errorf("is not valid before %s; check the clocks", leaf.NotBefore.UTC().Format(time.RFC3339))
	}
	options := x509.VerifyOptions{Roots: *v.roots.Get(), Intermediates: x509.NewCertPool()}
	for _, c := range chain[1:] {
		options.Intermediates.AddCert(c)
	}
	for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		options.KeyUsages = []x509.ExtKeyUsage{usage}
		_, err := leaf.Verify(options)
		if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.IncompatibleUsage {
			return errors.New("does not allow both server and client authentication; " +
				"issue it with the extended key usages serverAuth and clientAuth")
		} else if err != nil {
			return fmt.Errorf("does not verify against KAI_CLUSTER_TLS_CA_FILE (%w); "+
				"list its authority there, and put intermediates after the leaf in KAI_CLUSTER_TLS_CERT_FILE", err)
		}
	}
	if v.name != "" && leaf.VerifyHostname(v.name) != nil {
		return fmt.Errorf("lacks the name %s of KAI_CLUSTER_TLS_NAME; issue it with that DNS name", v.name)
	}
	return nil
}
