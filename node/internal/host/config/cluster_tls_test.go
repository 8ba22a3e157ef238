package config

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

func randomSecret(size int) string {
	raw := make([]byte, size)
	_, _ = rand.Read(raw)
	return base64.StdEncoding.EncodeToString(raw)
}

func TestClusterSecretForms(t *testing.T) {
	old, next := randomSecret(32), randomSecret(64)
	file := filepath.Join(t.TempDir(), "secret")
	write(t, file, "\ufeff# current\r\n"+old+"\r\n"+next+" # next\r\n")
	for _, c := range []Config{
		load(t, "KAI_CLUSTER_SECRET", old+", "+next+"\n"), load(t, "KAI_CLUSTER_SECRET_FILE", file),
	} {
		if len(c.ClusterSecret) != 2 || base64.StdEncoding.EncodeToString(c.ClusterSecret[0].Bytes()) != old {
			t.Errorf("%d secrets, or in the wrong order", len(c.ClusterSecret))
		}
		if shown := fmt.Sprintf("%v %+v %#v", c.Settings(), c, c); strings.Contains(shown, old[:16]) {
			t.Errorf("the secret is shown: %s", shown)
		}
	}
	for range 10_000 {
		raw := make([]byte, ClusterSecretBytes)
		if _, _ = rand.Read(raw); weakness(raw) != "" {
			t.Fatalf("a random secret %s", weakness(raw))
		}
	}
}

func TestClusterTLSRefusals(t *testing.T) {
	const secret, cert, key, ca = "KAI_CLUSTER_SECRET", "KAI_CLUSTER_TLS_CERT_FILE", "KAI_CLUSTER_TLS_KEY_FILE",
		"KAI_CLUSTER_TLS_CA_FILE"
	encode := base64.StdEncoding.EncodeToString
	good, long := randomSecret(32), "x"+randomSecret(48)[1:]
	type env = map[string]string
	for _, c := range []struct {
		environ env
		want    string
	}{
		{env{secret: randomSecret(31)}, "holds 31 bytes, and needs at least 32; use the output of kai keygen"},
		{env{secret: good + ","}, "too short"},
		{env{secret: "correct horse battery staple, and then some more words"}, "kai keygen"},
		{env{secret: encode(make([]byte, 32))}, "not random"},
		{env{secret: strings.Repeat("changeme", 8)}, "not random"},
		{env{secret: encode(bytes.Repeat([]byte("Tr0ub4dor&3-x9Qz"), 2))}, "not random"},
		{env{secret: encode([]byte("abcdefghijklmnopqrstuvwxyz012345"))}, "not random"},
		{env{secret + "_FILE": good}, "cannot open"},
		{env{secret + "_FILE": long}, "cannot open"},
		{env{"KAI_CLUSTER_TLS_MODE": "require"}, "needs a credential"},
		{env{secret: good, "KAI_CLUSTER_TLS_MODE": "none"}, "accept, send or require"},
		{env{secret: good, cert: "c", ca: "a"}, key + `="": is needed`},
		{env{secret: good, cert: "c", key: "k"}, ca + `="": is needed`},
		{env{ca: "a"}, cert + `="": is needed`},
		{env{cert: "c", key: "k", ca: "a"}, "certificates do not protect gossip"},
		{env{secret: good, cert: "c", ca: "a", key: "-----BEGIN PRIVATE KEY-----\n" + long}, "use the path of a PEM file"},
		{env{secret: good, "KAI_CLUSTER_TLS_NAME": "kai.internal"}, ca + `="": is needed`},
		{env{secret: good, ca: "a", "KAI_CLUSTER_TLS_NAME": "CN=kai"}, "not a DNS name"},
	} {
		_, err := Load(c.environ)
		if err == nil || !strings.Contains(err.Error(), c.want) || !strings.Contains(err.Error(), "1 invalid setting") {
			t.Errorf("%v: got %v, want only %q", c.environ, err, c.want)
		} else if strings.Contains(err.Error(), good[:16]) || strings.Contains(err.Error(), long[:16]) {
			t.Errorf("the error shows a secret: %v", err)
		}
	}
}

func TestLeftoverGossipKeyIsReported(t *testing.T) {
	for mode, warnings := range map[string]int{"": 1, "require": 1, "send": 0, "Accept": 0} {
		c, err := Load(map[string]string{
			"KAI_CLUSTER_SECRET": randomSecret(32), "KAI_GOSSIP_KEY": randomSecret(16), "KAI_CLUSTER_TLS_MODE": mode,
		})
		if err != nil || len(c.Warnings()) != warnings {
			t.Errorf("mode %q: %v, warnings %v", mode, err, c.Warnings())
		}
	}
}
