package secure

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"strings"
	"testing"
)

func TestKeyPairNeedsACurveThatTLSSupports(t *testing.T) {
	for curve, usable := range map[elliptic.Curve]bool{elliptic.P224(): false, elliptic.P384(): true} {
		key, err := ecdsa.GenerateKey(curve, rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		cert, _ := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, key.Public(), key)
		private, _ := x509.MarshalPKCS8PrivateKey(key)
		_, _, err = parseKeyPair([][]byte{
			pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}),
			pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}),
		})
		if usable != (err == nil) || !usable && !strings.Contains(err.Error(), "P-256") {
			t.Errorf("%s: %v", curve.Params().Name, err)
		}
	}
}
