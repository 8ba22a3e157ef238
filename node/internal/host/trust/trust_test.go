package trust

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"io"
	"maps"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/host/config"
	"kai/node/internal/test/securetest"
)

type env = map[string]string

func newSecret() string {
	raw := make([]byte, 32)
	_, _ = rand.Read(raw)
	return base64.StdEncoding.EncodeToString(raw)
}

func tryLoad(t *testing.T, parts ...env) (Credentials, error) {
	t.Helper()
	environ := env{}
	for _, part := range parts {
		maps.Copy(environ, part)
	}
	cfg, err := config.Load(environ)
	if err != nil {
		t.Fatal(err)
	}
	return Load(cfg)
}

func load(t *testing.T, parts ...env) Credentials {
	t.Helper()
	c, err := tryLoad(t, parts...)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func secret(list ...string) env { return env{"KAI_CLUSTER_SECRET": strings.Join(list, ",")} }
func mode(name string) env      { return env{"KAI_CLUSTER_TLS_MODE": name} }
func gossipKey(key string) env  { return env{"KAI_GOSSIP_KEY": key} }
func trusts(ca securetest.CA) env {
	return env{"KAI_CLUSTER_TLS_CA_FILE": ca.CertFile}
}

func presents(c securetest.Certificate) env {
	return env{"KAI_CLUSTER_TLS_CERT_FILE": c.CertFile, "KAI_CLUSTER_TLS_KEY_FILE": c.KeyFile}
}

// handshake connects two configurations over loopback and returns the errors of both sides.
func handshake(t *testing.T, client, server *tls.Config) error {
	t.Helper()
	ln, err := tls.Listen("tcp", "127.0.0.1:0", server)
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	served := make(chan error, 1)
	go func() {
		conn, err := ln.Accept()
		if err == nil {
			err = conn.(*tls.Conn).Handshake()
			_ = conn.Close()
		}
		served <- err
	}()
	conn, err := tls.DialWithDialer(&net.Dialer{Timeout: time.Minute}, "tcp", ln.Addr().String(), client)
	if err == nil {
		_, err = io.ReadAll(conn)
		_ = conn.Close()
	}
	return errors.Join(err, <-served)
}

// understands reports whether to accepts the links and the gossip of from.
func understands(t *testing.T, from, to Credentials) bool {
	t.Helper()
	links := to.Accept == nil || to.AcceptPlaintext
	if from.Dial != nil {
		links = to.Accept != nil && handshake(t, from.Dial, to.Accept) == nil
	}
	gossip := len(to.Gossip.Keys) == 0 || to.Gossip.AcceptPlaintext
	if len(from.Gossip.Keys) > 0 && !from.Gossip.SendPlaintext {
		gossip = slices.ContainsFunc(to.Gossip.Keys, func(k []byte) bool { return bytes.Equal(k, from.Gossip.Keys[0]) })
	}
	return links && gossip
}

// These are the procedures of docs/security-cluster.md.
func TestAdjacentStepsUnderstandEachOther(t *testing.T) {
	old, next, key := newSecret(), newSecret(), gossipKey(newSecret())
	ca := securetest.NewCA(t)
	s, own, isNew := secret(old), presents(ca.Issue(t, "node")), env{"KAI_GOSSIP_KEY_IS_NEW": "true"}
	for name, steps := range map[string][][]env{
		"secret":           {{}, {s, mode("accept")}, {s, mode("send")}, {s}},
		"secret after key": {{key}, {key, s, mode("accept")}, {key, s, mode("send")}, {s}},
		"leftover key":     {{key}, {key, s, mode("accept")}, {key, s, mode("send")}, {key, s}, {s}},
		"rotation":         {{s}, {secret(old, next)}, {secret(next, old)}, {secret(next)}},
		"secret to own CA": {{s}, {s, key, trusts(ca)}, {s, key, trusts(ca), own}, {key, trusts(ca), own}},
		"own CA and secret": {
			{}, {s, trusts(ca), own, mode("accept")}, {s, trusts(ca), own, mode("send")}, {s, trusts(ca), own},
		},
		"own CA after key": {
			{key}, {key, trusts(ca), own, mode("accept")}, {key, trusts(ca), own, mode("send")}, {key, trusts(ca), own},
		},
		"own CA and new key": {
			{}, {key, isNew, trusts(ca), own, mode("accept")}, {key, isNew, trusts(ca), own, mode("send")},
			{key, trusts(ca), own},
		},
	} {
		t.Run(name, func(t *testing.T) {
			first := load(t, steps[0]...)
			before := first
			for i, step := range steps[1:] {
				c := load(t, step...)
				if !understands(t, before, c) || !understands(t, c, before) || !understands(t, c, load(t, step...)) {
					t.Errorf("step %d cuts nodes off", i+1)
				}
				if len(first.Gossip.Keys) > 0 && (c.Gossip.AcceptPlaintext || c.Gossip.SendPlaintext) {
					t.Errorf("step %d weakens encrypted gossip", i+1)
				}
				before = c
			}
			if before.AcceptPlaintext || before.Gossip.AcceptPlaintext || understands(t, first, before) {
				t.Error("the last step accepts a node from before the first")
			}
		})
	}
}

func TestLeftoverGossipKeyOpensNothing(t *testing.T) {
	s := secret(newSecret())
	with, without := load(t, s, gossipKey(newSecret())), load(t, s)
	if !slices.EqualFunc(with.Gossip.Keys, without.Gossip.Keys, bytes.Equal) {
		t.Errorf("%d gossip keys", len(with.Gossip.Keys))
	}
}

// Every release must derive the same keys from a secret, or a rolling upgrade splits the cluster.
func TestDerivationIsStable(t *testing.T) {
	for label, want := range map[string]string{
		authorityLabel: "77d3bed34d9d0c81916a66b734b0049a26e87e3f378efbeda79cc46ad0bea8bf",
		gossipLabel:    "0e5ab5d25360e8d84dd4d791dbfb6c3d0ae00c024de74bb489f04b1245fff015",
	} {
		if key, err := derive([]byte("an example"), label); err != nil || hex.EncodeToString(key) != want {
			t.Errorf("%s: %x, %v", label, key, err)
		}
	}
}

func TestDerivedCertificatesIgnoreTheClock(t *testing.T) {
	a, _ := deriveAuthority([]byte("an example"))
	issued, err := a.issue()
	if err != nil {
		t.Fatal(err)
	}
	leaf, _ := x509.ParseCertificate(issued.Certificate[0])
	synctest.Test(t, func(t *testing.T) { // starts in the year 2000
		for range 2 {
			if err := (verifier{derived: []authority{a}}).verify([]*x509.Certificate{leaf}); err != nil {
				t.Errorf("%v: %v", time.Now(), err)
			}
			time.Sleep(100 * 365 * 24 * time.Hour)
		}
	})
}

// clientOnly issues a certificate such as a memcache client would have.
func clientOnly(t *testing.T, ca securetest.CA) tls.Certificate {
	c := ca.Issue(t, "kai.internal").TLS
	template := *c.Leaf
	template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	der, err := x509.CreateCertificate(
		rand.Reader, &template, ca.TLS.Leaf, c.PrivateKey.(*ecdsa.PrivateKey).Public(), ca.TLS.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: c.PrivateKey}
}

func TestCredentialsInBothDirections(t *testing.T) {
	ca, s := securetest.NewCA(t), secret(newSecret())
	node := load(t, s, trusts(ca), env{"KAI_CLUSTER_TLS_NAME": "kai.internal"})
	derived := func(c Credentials) tls.Certificate {
		own, _ := c.Accept.GetCertificate(nil)
		return *own
	}
	copied := derived(node)
	copied.PrivateKey = derived(load(t, s)).PrivateKey
	for name, c := range map[string]struct {
		certificate tls.Certificate
		want        string
	}{
		"right secret":      {derived(load(t, s)), ""},
		"right certificate": {ca.Issue(t, "kai.internal").TLS, ""},
		"wrong secret":      {derived(load(t, secret(newSecret()))), "a KAI_CLUSTER_SECRET that this node does not have"},
		"without its key":   {copied, "invalid signature"},
		"wrong authority":   {securetest.NewCA(t).Issue(t, "kai.internal").TLS, "does not verify against"},
		"expired":           {ca.IssueUntil(t, time.Now().Add(-time.Hour), "kai.internal").TLS, "certificate expired at"},
		"wrong name":        {ca.Issue(t, "web.internal").TLS, "lacks the name kai.internal"},
		"for clients only":  {clientOnly(t, ca), "serverAuth and clientAuth"},
	} {
		other := &tls.Config{Certificates: []tls.Certificate{c.certificate}, InsecureSkipVerify: true}
		for _, err := range []error{handshake(t, other, node.Accept), handshake(t, node.Dial, other)} {
			if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s: got %v, want %q", name, err, c.want)
			}
		}
	}
	if err := handshake(t, &tls.Config{InsecureSkipVerify: true}, node.Accept); err == nil {
		t.Error("a client without a certificate was accepted")
	}
	older := node.Dial.Clone()
	older.MinVersion, older.MaxVersion = tls.VersionTLS12, tls.VersionTLS12
	if err := handshake(t, older, node.Accept); err == nil {
		t.Error("TLS 1.2 was accepted")
	}
}

func TestUnusableOwnCertificateFailsAtStart(t *testing.T) {
	ca, key := securetest.NewCA(t), gossipKey(newSecret())
	for want, c := range map[string]securetest.Certificate{
		"KAI_CLUSTER_TLS_CERT_FILE: the certificate expired at": ca.IssueUntil(t, time.Now().Add(-time.Hour), "node"),
		"does not verify against KAI_CLUSTER_TLS_CA_FILE":       securetest.NewCA(t).Issue(t, "node"),
		"KAI_CLUSTER_TLS_KEY_FILE: cannot open":                 {CertFile: ca.CertFile, KeyFile: "/nonexistent"},
	} {
		if _, err := tryLoad(t, key, trusts(ca), presents(c)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestCertificatesReload(t *testing.T) {
	oldCA, newCA, key := securetest.NewCA(t), securetest.NewCA(t), gossipKey(newSecret())
	files := oldCA.Issue(t, "node")
	node := load(t, key, trusts(oldCA), presents(files))
	renewed := load(t, key, trusts(newCA), presents(newCA.Issue(t, "node")))
	if understands(t, node, renewed) {
		t.Fatal("different authorities understand each other")
	}
	newCA.CopyTo(t, oldCA.Certificate)
	newCA.Issue(t, "node").CopyTo(t, files)
	if _, err := reload(node); err != nil || !understands(t, node, renewed) || !understands(t, renewed, node) {
		t.Errorf("the new files are not in use: %v", err)
	}
}

// reload polls until changes take effect. It returns how often a state changed, and the errors that remain.
func reload(c Credentials) (changes int, err error) {
	for _, f := range slices.Repeat(c.Files, 4) {
		if f.Poll() {
			changes++
		}
	}
	for _, f := range c.Files {
		err = errors.Join(err, f.State().Err)
	}
	return changes, err
}

func TestWrongRenewalKeepsThePreviousCertificate(t *testing.T) {
	ca := securetest.NewCA(t)
	shared := []env{gossipKey(newSecret()), trusts(ca), {"KAI_CLUSTER_TLS_NAME": "kai.internal"}}
	files, later := ca.Issue(t, "kai.internal"), time.Now().AddDate(0, 6, 0)
	node := load(t, append(shared, presents(files))...)
	peer := load(t, append(shared, presents(ca.Issue(t, "kai.internal")))...)
	for want, wrong := range map[string]securetest.Certificate{
		"does not verify against": securetest.NewCA(t).IssueUntil(t, later, "kai.internal"),
		"lacks the name":          ca.IssueUntil(t, later, "web.internal"),
		"expired at":              ca.IssueUntil(t, time.Now().Add(-time.Hour), "kai.internal"),
	} {
		wrong.CopyTo(t, files)
		if changes, err := reload(node); changes != 1 || err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%d reports of %v, want one of %q", changes, err, want)
		}
		if !understands(t, node, peer) || !node.Files[1].State().Expires.Equal(files.TLS.Leaf.NotAfter) {
			t.Errorf("%s: the previous certificate is not in use", want)
		}
	}
	ca.IssueUntil(t, later, "kai.internal").CopyTo(t, files)
	if _, err := reload(node); err != nil || node.Files[1].State().Expires.Unix() != later.Unix() {
		t.Errorf("the right renewal is not in use: %v", err)
	}
}

func TestAuthorityAndCertificateChangeInEitherOrder(t *testing.T) {
	for _, order := range [][2]string{{"authority", "certificate"}, {"certificate", "authority"}} {
		oldCA, newCA, key := securetest.NewCA(t), securetest.NewCA(t), gossipKey(newSecret())
		files := oldCA.Issue(t, "node")
		node := load(t, key, trusts(oldCA), presents(files))
		replace := map[string]func(){
			"authority":   func() { newCA.CopyTo(t, oldCA.Certificate) },
			"certificate": func() { newCA.Issue(t, "node").CopyTo(t, files) },
		}
		replace[order[0]]()
		if _, err := reload(node); err == nil || !strings.Contains(err.Error(), "does not verify against") {
			t.Errorf("with only the new %s: %v", order[0], err)
		}
		replace[order[1]]()
		renewed := load(t, key, trusts(newCA), presents(newCA.Issue(t, "node")))
		if _, err := reload(node); err != nil || !understands(t, node, renewed) {
			t.Errorf("the new %s is not in use: %v", order[1], err)
		}
	}
}

func TestSecretIDsIgnoreTheOrder(t *testing.T) {
	old, next := newSecret(), newSecret()
	ids := func(list ...string) string { return strings.Join(load(t, secret(list...)).SecretIDs, ",") }
	if ids(old, next) != ids(next, old) || ids(old, next) == ids(old, newSecret()) {
		t.Errorf("IDs %s and %s", ids(old, next), ids(next, old))
	}
}
