//go:build linux

package e2e

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"kai/node/internal/test/rig"
	"kai/node/internal/test/securetest"
)

func startAlone(t *testing.T, n *rig.Node, settings ...string) {
	t.Helper()
	if err := n.Start(settings...); err != nil {
		t.Fatal(err)
	}
	if err := n.AwaitReady(rig.Slow); err != nil {
		t.Fatal(err)
	}
}

// tlsSession is a client's connection through a load balancer that sends a PROXY header.
type tlsSession struct {
	*tls.Conn
	replies *bufio.Reader
}

func dialThroughBalancer(t *testing.T, n *rig.Node, config *tls.Config) tlsSession {
	t.Helper()
	nc, err := net.Dial("tcp", n.Client())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { nc.Close() })
	fmt.Fprint(nc, "PROXY TCP4 203.0.113.7 10.0.0.1 999 11211\r\n")
	conn := tls.Client(nc, config)
	return tlsSession{conn, bufio.NewReader(conn)}
}

// ask reports an error unless the first line of the reply, or the failure of the connection, contains want.
func (s tlsSession) ask(request, want string) error {
	s.SetDeadline(time.Now().Add(rig.Slow))
	fmt.Fprintf(s, "%s\r\n", request)
	if line, err := s.replies.ReadString('\n'); !strings.Contains(fmt.Sprint(line, err), want) {
		return fmt.Errorf("got %q, %v; want %q", line, err, want)
	}
	return nil
}

func (s tlsSession) logIn(token, want string) error {
	return s.ask(fmt.Sprintf("set auth 0 0 %d\r\n%s", len(token), token), want)
}

// TestClientCredentials takes a node through missing, wrong, expired and right credentials, broken files and a
// rotation, and then looks for the passwords in everything that the node has written.
func TestClientCredentials(t *testing.T) {
	c := prepare(t, 1, "KAI_PARTITIONS=16", "KAI_PROXY_PROTOCOL_FROM=127.0.0.0/8", "KAI_LOG_LEVEL=debug",
		"KAI_TRACE_RATIO=1")
	n, ca := c.Nodes[0], securetest.NewCA(t)
	cert, users := ca.Issue(t, n.IP), filepath.Join(t.TempDir(), "users")
	rig.ReplaceFile(t, users, "app:hunter-old\n")
	startAlone(t, n, "KAI_AUTH_FILE="+users, "KAI_TLS_CERT_FILE="+cert.CertFile, "KAI_TLS_KEY_FILE="+cert.KeyFile,
		"KAI_TLS_CLIENT_CA_FILE="+ca.CertFile)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	connect := func(certs ...tls.Certificate) tlsSession {
		return dialThroughBalancer(t, n, &tls.Config{RootCAs: ca.Pool(), ServerName: n.IP, Certificates: certs})
	}
	page := func(path string) string {
		r, err := http.Get("http://" + n.Admin() + path)
		must(err)
		defer r.Body.Close()
		body, _ := io.ReadAll(r.Body)
		return string(body)
	}
	shows := func(path, want string) {
		t.Helper()
		rig.Eventually(t, rig.Slow, path+" shows "+want, func() error {
			if !strings.Contains(page(path), want) {
				return fs.ErrNotExist
			}
			return nil
		})
	}

	stalled, err := net.Dial("tcp", n.Client())
	must(err)
	defer stalled.Close()
	fmt.Fprint(stalled, "\x16\x03\x01")
	right := ca.Issue(t, "app").TLS
	must(connect().ask("mn", "certificate required"))
	must(connect(ca.IssueUntil(t, time.Now().Add(-time.Hour), "app").TLS).ask("mn", "expired certificate"))
	must(connect(right).ask("mn", "CLIENT_ERROR unauthenticated"))
	must(connect(right).logIn("app hunter-wrong", "CLIENT_ERROR authentication failure"))
	open := connect(right)
	must(open.logIn("app hunter-old", "STORED"))
	must(open.logIn("app hunter-old", "STORED"))
	must(open.ask("mg auth", "EN"))
	must(open.ask("ms a 1\r\n1", "HD"))
	shows("/metrics", `kai_client_connections{auth="password",transport="mtls"} 1`)

	rig.ReplaceFile(t, users, "app:hunter-new\nreadonly app\n")
	rig.ReplaceFile(t, cert.CertFile, "broken")
	shows("/api/status", "KAI_AUTH_FILE: line 2")
	shows("/metrics", `kai_file_reload_failing{variable="KAI_TLS_CERT_FILE"} 1`)
	must(connect(right).logIn("app hunter-old", "STORED"))

	renewed := ca.Issue(t, n.IP)
	renewed.CopyTo(t, cert)
	rig.ReplaceFile(t, users, "app:hunter-old\napp:hunter-new\nread-only app\n")
	shows("/metrics", `kai_file_reload_failing{variable="KAI_TLS_CERT_FILE"} 0`)
	shows("/metrics", `kai_file_reload_failing{variable="KAI_AUTH_FILE"} 0`)
	must(open.ask("md a", "CLIENT_ERROR access denied"))
	fresh := connect(right)
	must(fresh.logIn("app hunter-new", "STORED"))
	if !fresh.ConnectionState().PeerCertificates[0].Equal(renewed.TLS.Leaf) {
		t.Error("a new connection got the old certificate")
	}
	rig.ReplaceFile(t, users, "app:hunter-new\n")
	rig.Eventually(t, rig.Slow, "the old password ends its connection", func() error { return open.ask("mn", "has been removed") })
	must(fresh.ask("md a", "HD"))

	shown := page("/api/status") + page("/api/config") + page("/api/requests") + page("/metrics")
	must(n.Stop())
	log := n.Logged()
	if !strings.Contains(log, "203.0.113.7:999") || !strings.Contains(log, "cannot reload a file") {
		t.Error("the log lacks the client's address or the broken file")
	}
	must(filepath.WalkDir(n.Data, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		if strings.Contains(string(content), "hunter-") {
			t.Errorf("%s holds a password", path)
		}
		return err
	}))
	if strings.Contains(shown+log, "hunter-") {
		t.Error("a password is in the log or on the admin port")
	}
}
