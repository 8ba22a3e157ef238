package adminclient

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"kai/node/console"
	"kai/node/internal/host/config"
	"kai/node/internal/test/securetest"
)

const adminToken, readToken = "admin-0123456789abcdef", "read-0123456789abcdef"

type environ = map[string]string

// echo answers with a Status whose version is the request's Authorization header.
func echo(w http.ResponseWriter, r *http.Request) {
	_, _ = fmt.Fprintf(w, `{"version": %q}`, r.Header.Get("Authorization"))
}

func serve(t *testing.T, h http.HandlerFunc, certificate *securetest.Certificate) (addr string) {
	server := httptest.NewUnstartedServer(h)
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	t.Cleanup(server.Close)
	if certificate == nil {
		server.Start()
	} else {
		server.TLS = &tls.Config{Certificates: []tls.Certificate{certificate.TLS}}
		server.StartTLS()
	}
	return server.Listener.Addr().String()
}

func TestTokenComesFromTheEnvironment(t *testing.T) {
	addr, home := serve(t, echo, nil), t.TempDir()
	if err := os.WriteFile(filepath.Join(home, "token"), []byte(adminToken+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		address string
		environ environ
		want    string
	}{
		{addr, nil, ""},
		{"", environ{"KAI_ADMIN_LISTEN": addr, "KAI_ADMIN_READ_TOKEN": readToken}, readToken},
		{addr, environ{"KAI_ADMIN_TOKEN": adminToken + ",x" + adminToken, "KAI_ADMIN_READ_TOKEN": readToken}, adminToken},
		{addr, environ{"KAI_ADMIN_TOKEN_FILE": "~/token", "HOME": home}, adminToken},
		{addr, environ{"KAI_ADMIN_TOKEN": adminToken, "KAI_QUORUM": "x", "KAI_ADMIN_LISTEN": "?", "KAI_X": "1"}, adminToken},
		{"http://" + addr + "/", environ{"KAI_ADMIN_TOKEN": adminToken, "KAI_ADMIN_TLS_NAME": "kai"}, adminToken},
	} {
		client, err := New(c.address, c.environ, false)
		if err != nil {
			t.Fatal(err)
		}
		if s, err := client.Status(t.Context()); err != nil || strings.TrimPrefix(s.Version, "Bearer ") != c.want {
			t.Errorf("%v: sent %q, %v", c.environ, s.Version, err)
		}
	}
}

func TestRedirectsAreNotFollowed(t *testing.T) {
	addr := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/elsewhere" {
			t.Error("the redirect was followed")
		}
		http.Redirect(w, r, "/elsewhere", http.StatusTemporaryRedirect)
	}, nil)
	client, _ := New(addr, environ{"KAI_ADMIN_TOKEN": adminToken}, true)
	if _, err := client.Status(t.Context()); !strings.Contains(fmt.Sprint(err), "307") {
		t.Error(err)
	}
}

func TestBadAddresses(t *testing.T) {
	for _, address := range []string{
		"ftp://kai", "https://", "https://kai/api", "https://kai?token=s3cret", "https://me:s3cret@kai", "s3cret@kai:1",
	} {
		if _, err := New(address, nil, false); err == nil || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%s: %v", address, err)
		}
	}
}

func TestWhichCertificatesAreTrusted(t *testing.T) {
	ca, otherCA := securetest.NewCA(t), securetest.NewCA(t)
	own, sibling := ca.Issue(t, "kai.internal", "localhost"), ca.Issue(t, "kai.internal")
	byIP, unrelated := ca.Issue(t, "127.0.0.1"), ca.Issue(t, "web.internal", "localhost")
	forged := otherCA.Issue(t, "kai.internal", "127.0.0.1")
	expired := ca.IssueUntil(t, time.Now().Add(-time.Hour), "127.0.0.1")
	yesterday := time.Now().AddDate(0, 0, -1)
	for _, file := range []string{own.CertFile, own.KeyFile} {
		if err := os.Chtimes(file, yesterday, yesterday); err != nil {
			t.Fatal(err)
		}
	}
	on := func(cert, key, ca string) environ {
		return environ{"KAI_ADMIN_TLS_CERT_FILE": cert, "KAI_ADMIN_TLS_KEY_FILE": key, "KAI_ADMIN_TLS_CA_FILE": ca}
	}
	const ownNode, otherNode, flag = 0, 1, 2
	for name, c := range map[string]struct {
		served  *securetest.Certificate
		environ environ
		reach   int
		fix     string
	}{
		"own certificate, no CA":       {&own, on(own.CertFile, own.KeyFile, ""), ownNode, ""},
		"shared certificate, no CA":    {&own, on(own.CertFile, own.KeyFile, ""), otherNode, ""},
		"impostor on the own address":  {&forged, on(own.CertFile, own.KeyFile, ca.CertFile), ownNode, "_CA_FILE"},
		"own node with a broken key":   {&sibling, on(own.CertFile, forged.KeyFile, ""), ownNode, ""},
		"own node with expired files":  {&sibling, on(expired.CertFile, expired.KeyFile, ""), ownNode, ""},
		"other node with a broken key": {&forged, on(own.CertFile, forged.KeyFile, ca.CertFile), otherNode, "_CA_FILE"},
		"shared certificate, no key":   {&own, on(own.CertFile, own.KeyFile+".absent", ""), otherNode, ""},
		"node with the same name":      {&sibling, on(own.CertFile, own.KeyFile, ca.CertFile), otherNode, ""},
		"another service of the CA":    {&unrelated, on(own.CertFile, own.KeyFile, ca.CertFile), otherNode, "_NAME"},
		"address in the certificate":   {&byIP, on("", "", ca.CertFile), flag, ""},
		"address not in it":            {&sibling, on("", "", ca.CertFile), flag, "_NAME"},
		"configured name": {
			&sibling, environ{"KAI_ADMIN_TLS_CA_FILE": ca.CertFile, "KAI_ADMIN_TLS_NAME": "kai.internal"}, flag, "",
		},
		"system roots":   {&byIP, environ{}, flag, "_CA_FILE"},
		"another CA":     {&forged, on("", "", ca.CertFile), flag, "_CA_FILE"},
		"expired":        {&expired, on("", "", ca.CertFile), flag, "renew"},
		"plaintext node": {nil, on("", "", ca.CertFile), flag, "does not use TLS"},
	} {
		addr, address := serve(t, echo, c.served), ""
		if c.reach == ownNode {
			c.environ["KAI_ADMIN_LISTEN"] = addr
		} else if c.reach == flag {
			address = "https://" + addr
		}
		client, err := New(address, c.environ, false)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		client.Addr = addr
		_, err = client.Status(t.Context())
		if (err == nil) != (c.fix == "") ||
			err != nil && (!errors.Is(err, console.ErrTLS) || !strings.Contains(err.Error(), c.fix)) {
			t.Errorf("%s: %v, want %q", name, err, c.fix)
		}
	}
}

// KAI_ADMIN_LISTEN can name another machine. The test opens no connection.
func TestOnlyThisMachineIsExemptFromVerification(t *testing.T) {
	own, forged := securetest.NewCA(t).Issue(t, "kai"), securetest.NewCA(t).Issue(t, "kai")
	cfg := config.Config{AdminTLSCertFile: own.CertFile, AdminTLSKeyFile: own.KeyFile + ".absent"}
	for addr, exempt := range map[string]bool{
		"127.0.0.2:11214": true, "localhost:11214": true, "[::1]:11214": true, "198.51.100.7:11214": false,
	} {
		trust, err := newTrust(cfg, addr, true)
		if err != nil {
			t.Fatal(err)
		}
		if err := trust.verify(addr, []*x509.Certificate{forged.TLS.Leaf}); (err == nil) != exempt {
			t.Errorf("%s: %v", addr, err)
		}
	}
}

func TestTokenIsNotSentInPlaintextToAPortThatRequiresTLS(t *testing.T) {
	addr := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			t.Errorf("%s received the token", r.URL.Path)
		}
		http.Error(w, `{"error": "this admin port requires TLS"}`, http.StatusBadRequest)
	}, nil)
	client, _ := New(addr, environ{"KAI_ADMIN_TOKEN": adminToken}, true)
	for range 2 {
		if _, err := client.Status(t.Context()); !strings.Contains(fmt.Sprint(err), "requires TLS") {
			t.Error(err)
		}
	}
}
