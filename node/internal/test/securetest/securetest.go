// Package securetest issues certificates for tests.
package securetest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// Certificate is a certificate and its key, in memory and in PEM files of a temporary directory.
type Certificate struct {
	TLS               tls.Certificate
	CertFile, KeyFile string
}

// CA is a certificate authority.
type CA struct{ Certificate }

// NewCA creates an authority that is valid for a year.
func NewCA(t testing.TB) CA {
	t.Helper()
	return CA{create(t, nil, &x509.Certificate{
		Subject: pkix.Name{CommonName: "test CA " + rand.Text()}, NotAfter: time.Now().AddDate(1, 0, 0),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	})}
}

// Pool returns a pool that trusts only ca.
func (ca CA) Pool() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(ca.TLS.Leaf)
	return pool
}

// Issue creates a certificate for servers and clients that is valid for 90 days. names are IP addresses or host
// names, and the first is also the common name.
func (ca CA) Issue(t testing.TB, names ...string) Certificate {
	t.Helper()
	return ca.IssueUntil(t, time.Now().AddDate(0, 0, 90), names...)
}

// IssueUntil is Issue with an expiry time, which may be up to a day ago.
func (ca CA) IssueUntil(t testing.TB, expires time.Time, names ...string) Certificate {
	t.Helper()
	template := &x509.Certificate{
		NotAfter: expires, KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	for i, name := range names {
		if i == 0 {
			template.Subject.CommonName = name
		}
		if ip := net.ParseIP(name); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, name)
		}
	}
	return create(t, &ca.TLS, template)
}

// CopyTo overwrites the files of old with those of c, as a renewal does.
func (c Certificate) CopyTo(t testing.TB, old Certificate) {
	t.Helper()
	for from, to := range map[string]string{c.CertFile: old.CertFile, c.KeyFile: old.KeyFile} {
		content, err := os.ReadFile(from)
		check(t, err)
		check(t, os.WriteFile(to, content, 0o600))
	}
}

// create signs template with issuer, or with its own key if issuer is nil.
func create(t testing.TB, issuer *tls.Certificate, template *x509.Certificate) Certificate {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(t, err)
	if issuer == nil {
		issuer = &tls.Certificate{Leaf: template, PrivateKey: key}
	}
	template.NotBefore = time.Now().AddDate(0, 0, -2)
	der, err := x509.CreateCertificate(rand.Reader, template, issuer.Leaf, key.Public(), issuer.PrivateKey)
	check(t, err)
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	check(t, err)
	dir := t.TempDir()
	c := Certificate{CertFile: filepath.Join(dir, "tls.crt"), KeyFile: filepath.Join(dir, "tls.key")}
	check(t, os.WriteFile(c.CertFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600))
	check(t, os.WriteFile(c.KeyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}), 0o600))
	c.TLS, err = tls.LoadX509KeyPair(c.CertFile, c.KeyFile)
	check(t, err)
	return c
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
