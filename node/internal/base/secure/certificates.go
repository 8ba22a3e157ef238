package secure

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"time"
)

// WatchKeyPair loads a PEM certificate chain and its private key. The pair expires with the chain's first certificate.
func WatchKeyPair(cert, key File) (*Watched[tls.Certificate], error) {
	return Watch(parseKeyPair, cert, key)
}

func parseKeyPair(contents [][]byte) (tls.Certificate, time.Time, error) {
	chain, err := parseCertificates(contents[0])
	if err != nil {
		return tls.Certificate{}, time.Time{}, err
	}
	key := contents[1]
	if bytes.Contains(key, []byte("ENCRYPTED")) {
		return tls.Certificate{}, time.Time{}, errors.New("the private key has a passphrase; remove it with openssl pkey")
	}
	pair, err := tls.X509KeyPair(contents[0], key)
	if err != nil {
		return pair, time.Time{}, fmt.Errorf("%w; use a PEM certificate chain, leaf first, and the leaf's key", err)
	}
	if public, ok := chain[0].PublicKey.(*ecdsa.PublicKey); ok && public.Curve == elliptic.P224() {
		return pair, time.Time{}, errors.New("the key's curve, P-224, cannot be used in TLS; use P-256, Ed25519 or RSA")
	}
	return pair, chain[0].NotAfter, nil
}

// WatchLeaf loads the first certificate of a PEM chain, without its key.
func WatchLeaf(cert File) (*Watched[*x509.Certificate], error) {
	return Watch(func(contents [][]byte) (*x509.Certificate, time.Time, error) {
		chain, err := parseCertificates(contents[0])
		if err != nil {
			return nil, time.Time{}, err
		}
		return chain[0], chain[0].NotAfter, nil
	}, cert)
}

// WatchCertPool loads the PEM certificates of one or more authorities. The pool expires with the last of them.
func WatchCertPool(ca File) (*Watched[*x509.CertPool], error) {
	return Watch(func(contents [][]byte) (pool *x509.CertPool, expires time.Time, err error) {
		certs, err := parseCertificates(contents[0])
		pool = x509.NewCertPool()
		for _, c := range certs {
			pool.AddCert(c)
			if c.NotAfter.After(expires) {
				expires = c.NotAfter
			}
		}
		return pool, expires, err
	}, ca)
}

// parseCertificates fails on a damaged certificate, which the standard library would skip.
func parseCertificates(text []byte) (certs []*x509.Certificate, err error) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("certificate %d is invalid (%w); replace it", len(certs)+1, err)
		}
		certs = append(certs, c)
	}
	switch begun := bytes.Count(text, []byte("-----BEGIN CERTIFICATE-----")); {
	case begun == 0:
		return nil, errors.New("found no certificate; use a PEM file with a -----BEGIN CERTIFICATE----- line")
	case begun != len(certs):
		return nil, errors.New("a certificate is truncated or damaged; copy the file again")
	}
	return certs, nil
}
