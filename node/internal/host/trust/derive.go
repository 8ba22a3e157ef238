package trust

import (
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"time"
)

// The labels are part of the wire format: nodes that derive with different labels cannot connect. Nothing else enters
// the derivation, so a secret stays valid for a renamed, restored or resumed cluster.
const (
	authorityLabel = "kai cluster v1 ed25519 certificate authority"
	gossipLabel    = "kai cluster v1 gossip key"
	adminLabel     = "kai cluster v1 admin token"
)

func derive(secret []byte, label string) ([]byte, error) {
	return hkdf.Key(sha256.New, secret, nil, label, 32)
}

// authority is the certificate authority that every holder of one secret derives.
type authority struct{ key ed25519.PrivateKey }

func deriveAuthority(secret []byte) (authority, error) {
	seed, err := derive(secret, authorityLabel)
	if err != nil {
		return authority{}, err
	}
	return authority{ed25519.NewKeyFromSeed(seed)}, nil
}

// id is the start of the authority's public key. It reveals no more of the secret than a node's certificate does.
func (a authority) id() string { return hex.EncodeToString(a.key.Public().(ed25519.PublicKey)[:4]) }

// issue creates a certificate for a new key. The key lives only in this process, and the certificate never expires.
func (a authority) issue() (*tls.Certificate, error) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, err
	}
	leaf := &x509.Certificate{
		Subject:   pkix.Name{CommonName: "Kai node"},
		NotBefore: time.Unix(0, 0), NotAfter: time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	issuer := &x509.Certificate{Subject: pkix.Name{CommonName: derivedIssuer}}
	der, err := x509.CreateCertificate(rand.Reader, leaf, issuer, public, a.key)
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}, err
}

// derivedIssuer names every derived authority. It selects an error message and grants nothing.
const derivedIssuer = "Kai cluster secret"

// signed reports whether the authority signed leaf. It consults no clock.
func (a authority) signed(leaf *x509.Certificate) bool {
	return leaf.SignatureAlgorithm == x509.PureEd25519 &&
		ed25519.Verify(a.key.Public().(ed25519.PublicKey), leaf.RawTBSCertificate, leaf.Signature)
}
