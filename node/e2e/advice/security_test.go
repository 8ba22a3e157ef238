//go:build linux && (amd64 || arm64)

package advice

import (
	"bufio"
	"crypto/rand"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"kai/node/internal/test/rig"
	"kai/node/internal/test/securetest"
)

// keygen returns a secret in the form of kai keygen.
func keygen() string {
	raw := make([]byte, 32)
	_, _ = rand.Read(raw) // it never fails
	return base64.StdEncoding.EncodeToString(raw)
}

// greet sets how the test's clients connect: with TLS unless config is nil, and as "USER PASSWORD" unless it is empty.
func (c *cluster) greet(config *tls.Config, login string) {
	for _, n := range c.Nodes {
		rig.Greetings.Store(n.Client(), rig.Greeting(func(conn net.Conn) (net.Conn, error) {
			if config != nil {
				conn = tls.Client(conn, config)
			}
			if login == "" {
				return conn, nil
			}
			cl := rig.Client{Conn: conn, In: bufio.NewReader(conn)}
			if r, _ := cl.Do(rig.Command{Verb: "set", Key: "auth", Value: login}); r.Word != "STORED" {
				return nil, fmt.Errorf("login: %v", r)
			}
			return conn, nil
		}))
		c.T.Cleanup(func() { rig.Greetings.Delete(n.Client()) })
	}
}

const serverName = "kai.test"

// pki is an authority and a certificate for servers and clients.
type pki struct {
	ca   securetest.CA
	cert securetest.Certificate
}

func newPKI(t *testing.T) pki {
	ca := securetest.NewCA(t)
	return pki{ca, ca.Issue(t, serverName)}
}

func (p pki) settings(prefix string) []string {
	return []string{prefix + "_CERT_FILE=" + p.cert.CertFile, prefix + "_KEY_FILE=" + p.cert.KeyFile}
}

func (p pki) client() *tls.Config {
	return &tls.Config{RootCAs: p.ca.Pool(), ServerName: serverName, Certificates: []tls.Certificate{p.cert.TLS}}
}

// protectAdmin follows the advice for the admin port. It comes last, because the rig probes readiness without TLS.
func (c *cluster) protectAdmin(p pki) {
	c.T.Helper()
	c.expect(advice{"port_unencrypted", "Set KAI_ADMIN_TLS_CERT_FILE"})
	set(c.Nodes, append(p.settings("KAI_ADMIN_TLS"),
		"KAI_ADMIN_TLS_CA_FILE="+p.ca.CertFile, "KAI_ADMIN_TLS_NAME="+serverName)...)
	for _, n := range c.Nodes {
		c.stop(n)
		c.launch(n)
		c.intact()
	}
}

// The cluster keeps serving at every step.
func TestFindingOpenPorts(t *testing.T) {
	c, _ := wired(t, 3, "KAI_CLUSTER_TLS_MODE=off")
	if c == nil {
		return
	}
	roll := func(env ...string) {
		for i := range c.Nodes {
			c.restart(c.Nodes[i:i+1], env...)
			c.intact()
		}
	}
	c.expect(advice{"port_unprotected", "in a running cluster, start with KAI_CLUSTER_TLS_MODE=accept"})
	roll("KAI_CLUSTER_SECRET="+strings.TrimSpace(c.kai("kai keygen")), "KAI_CLUSTER_TLS_MODE=accept")
	c.expect(advice{"port_unprotected", "KAI_CLUSTER_TLS_MODE=send, and then"})
	roll("KAI_CLUSTER_TLS_MODE=send")
	c.expect(advice{"port_unprotected", "with KAI_CLUSTER_TLS_MODE=require"})
	roll("KAI_CLUSTER_TLS_MODE=require")

	p, password := newPKI(t), keygen()
	c.expect(advice{"port_unprotected", "Set KAI_AUTH_FILE, or require"})
	roll("KAI_AUTH_FILE="+c.file("users", "app:"+password), "KAI_AUTH_MODE=optional")
	c.expect(advice{"port_unprotected", "Set KAI_AUTH_MODE=required"})
	c.greet(nil, "app "+password)
	roll("KAI_AUTH_MODE=required")
	c.expect(advice{"port_unencrypted", "Set KAI_TLS_CERT_FILE and"})
	roll(append(p.settings("KAI_TLS"), "KAI_TLS_MODE=optional")...)
	c.expect(advice{"port_unencrypted", "Set KAI_TLS_MODE=required"})
	c.greet(p.client(), "app "+password)
	roll("KAI_TLS_MODE=required")
	c.protectAdmin(p)
	c.resolved()
}

func TestFindingOpenPortsAlone(t *testing.T) {
	c, _ := wired(t, 1, "KAI_CLUSTER_TLS_MODE=off")
	if c == nil {
		return
	}
	p := newPKI(t)
	c.expect(advice{"port_unprotected", "Set KAI_CLUSTER_SECRET"}, advice{"port_unprotected", "Set KAI_AUTH_FILE, or"})
	c.restart(c.Nodes, append(p.settings("KAI_TLS"), "KAI_CLUSTER_SECRET="+keygen(), "KAI_TLS_MODE=optional",
		"KAI_CLUSTER_TLS_MODE=", "KAI_TLS_CLIENT_CA_FILE="+p.ca.CertFile, "KAI_TLS_CLIENT_CERT_MODE=optional")...)
	c.expect(advice{"port_unprotected", "once all clients have certificates"})
	c.greet(p.client(), "")
	c.restart(c.Nodes, "KAI_TLS_MODE=required", "KAI_TLS_CLIENT_CERT_MODE=required")
	c.protectAdmin(p)
	c.resolved()
}

func TestFindingCertificates(t *testing.T) {
	p := newPKI(t)
	c := prepare(t, 1, p.settings("KAI_TLS")...)
	c.greet(p.client(), "")
	c.bootstrap()
	renew := func() {
		p.ca.Issue(t, serverName).CopyTo(t, p.cert)
		c.resolved()
	}
	p.ca.IssueUntil(t, time.Now().Add(time.Hour), serverName).CopyTo(t, p.cert)
	c.expect(advice{"certificate_expiring", "Renew the certificate"})
	renew()
	p.ca.IssueUntil(t, time.Now().Add(15*time.Second), serverName).CopyTo(t, p.cert)
	c.expect(advice{"certificate_expired", "Renew the certificate"})
	renew()
	rig.ReplaceFile(t, p.cert.CertFile, "no certificate")
	c.expect(advice{"file_broken", "Repair the file"})
	renew()
}

func TestFindingSettingsDiffer(t *testing.T) {
	password, token := keygen(), keygen()
	c := prepare(t, 3, "KAI_CLUSTER_SECRET="+keygen())
	files := func(n *rig.Node, users, tokens string) {
		set([]*rig.Node{n}, "KAI_AUTH_FILE="+c.file(n.Name+".users", "app:"+password+"\n"+users),
			"KAI_ADMIN_TOKEN_FILE="+c.file(n.Name+".tokens", token+"\n"+tokens))
	}
	files(c.Nodes[0], "", "")
	files(c.Nodes[1], "", "")
	files(c.last(), "revoked:"+keygen(), keygen())
	set(c.Nodes[2:], "KAI_EXPIRATION=false")
	c.greet(nil, "app "+password)
	c.bootstrap()
	c.expect(advice{"credentials_differ", "Nodes reload a token file"},
		advice{"credentials_differ", "Give every node the same ones"},
		advice{"credentials_differ", "Nodes reload the file without a restart."})
	files(c.last(), "", "")
	c.resolved()
	c.expect(advice{"settings_differ", "restart the changed nodes one at a time"})
	c.restart(c.Nodes[:2], "KAI_EXPIRATION=false")
	c.resolved()
}

func TestFindingSuspectUsers(t *testing.T) {
	password := keygen()
	app := "app:" + password + "\n"
	c := prepare(t, 1)
	set(c.Nodes, "KAI_AUTH_FILE="+c.file("users", app))
	c.greet(nil, "app "+password)
	c.bootstrap()
	passwd := c.command("passwd", "rep", "--fast")
	passwd.Stdin = strings.NewReader(password)
	hashed, err := passwd.Output()
	c.Check(err)
	rep := "rep:" + password
	for _, m := range []struct {
		advice
		wrong, corrected string
	}{
		{advice{"credential_suspect", "Move it to its own line."}, rep + " # reports", rep + "\n# reports"},
		{advice{"credential_suspect", "in a form such as"}, rep + "read-only rep", rep + "\nread-only rep"},
		{advice{"credential_suspect", "the output of kai passwd"}, "rep:$2y$10$abcdefghijklmnop", string(hashed)},
		{advice{"credential_suspect", "Write a rule as"}, rep + "\nrep:ro", rep + "\nread-only rep"},
		{advice{"credential_suspect", "Use a password from kai keygen"}, "rep:${PASSWORD}", rep},
		{advice{"credential_suspect", "Remove it, unless"}, rep + " ", rep},
		{advice{"credential_suspect", "Remove them, unless"}, `rep:"` + password + `"`, rep},
		{advice{"credential_suspect", "Type the text again"}, "rep:some\u00a0long-password", rep},
		{advice{"credential_suspect", "Use a unit"}, rep + "\nlimit rep storage 9", rep + "\nlimit rep storage 9GiB"},
		{advice{"credential_suspect", "Allow for every key"},
			rep + "\nlimit rep requests 5", rep + "\nlimit rep requests 500"},
		{advice{"credential_suspect", "Allow for all pools"},
			rep + "\nlimit rep connections 1", rep + "\nlimit rep connections 50"},
	} {
		c.file("users", app+m.wrong+"\n")
		c.expect(m.advice)
		c.file("users", app+m.corrected+"\n")
		c.resolved()
		c.greet(nil, "rep "+password)
		c.Check(try(c.asked, rig.Command{Verb: "get", Key: "key-1"}, "VALUE"))
		c.greet(nil, "app "+password)
	}
}

func TestFindingSuspectTokens(t *testing.T) {
	c := prepare(t, 1)
	token := keygen()
	path := c.file("admin", token)
	set(c.Nodes, "KAI_ADMIN_TOKEN="+path)
	c.bootstrap()
	c.expect(advice{"credential_suspect", "To read the token from a file"})
	c.restart(c.Nodes, "KAI_ADMIN_TOKEN=", "KAI_ADMIN_TOKEN_FILE="+path,
		"KAI_ADMIN_READ_TOKEN_FILE="+c.file("read", keygen()))
	c.resolved()

	c.file("read", "/etc/kai/read.token")
	c.expect(advice{"credential_suspect", "Use the output of kai keygen"})
	c.file("read", c.kai("kai keygen"))
	c.resolved()

	shared := keygen()
	c.file("admin", token+"\n"+shared)
	c.file("read", shared)
	// The commands refuse these files too, so the operator gives the token directly.
	set(c.Nodes, "KAI_ADMIN_TOKEN="+token, "KAI_ADMIN_TOKEN_FILE=", "KAI_ADMIN_READ_TOKEN_FILE=")
	c.expect(advice{"credential_suspect", "Remove it from one of them"})
	c.file("admin", token)
	c.resolved()
}
