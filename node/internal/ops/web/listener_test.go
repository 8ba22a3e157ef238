package web

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/console"
	"kai/node/internal/frontend/proxy"
	"kai/node/internal/test/securetest"
)

// settledOperator is a source that also offers /settledz.
type settledOperator struct{ operator }

func (*settledOperator) Settled(context.Context) console.Settlement {
	return console.Settlement{Settled: true}
}

// protected runs a server with both tokens until the test ends. headerWait replaces headerTimeout.
func protected(t *testing.T, certificate func() *tls.Certificate, headerWait time.Duration) (addr string) {
	t.Helper()
	return protectedBehind(t, nil, certificate, headerWait)
}

// protectedBehind is protected for a server that accepts PROXY headers from the balancers.
func protectedBehind(
	t *testing.T, balancers proxy.Trusted, certificate func() *tls.Certificate, headerWait time.Duration,
) (addr string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	access := *bothTokens
	access.Certificate = certificate
	o := Options{Listener: l, Source: &settledOperator{}, Logger: slog.New(slog.DiscardHandler), Access: &access}
	if balancers != nil {
		o.Balancers = balancers
	}
	s := New(o)
	s.http.ReadHeaderTimeout, s.http.ReadTimeout = headerWait, time.Hour
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() { done <- s.Run(ctx) }()
	t.Cleanup(func() { cancel(); <-done })
	return l.Addr().String()
}

func dial(t *testing.T, addr, first string) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	_ = c.SetDeadline(time.Now().Add(time.Minute))
	if _, err := io.WriteString(c, first); err != nil {
		t.Fatal(err)
	}
	return c
}

// exchange sends the head of a request and returns the reply.
func exchange(t *testing.T, c net.Conn, line, token, more string) (int, string) {
	t.Helper()
	_, _ = fmt.Fprintf(c, "%s HTTP/1.1\r\nHost: kai\r\nKai-Action: 1\r\nAuthorization: Bearer %s\r\n%s\r\n",
		line, token, more)
	res, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		t.Fatalf("%s: %v", line, err)
	}
	defer res.Body.Close()
	body, _ := io.ReadAll(res.Body)
	return res.StatusCode, string(body)
}

func TestTLSFollowsTheCertificateAndKeepsProbesWorking(t *testing.T) {
	var current atomic.Pointer[tls.Certificate]
	addr := protected(t, current.Load, time.Hour)
	for range 2 {
		ca := securetest.NewCA(t)
		current.Store(new(ca.Issue(t, "kai").TLS))
		c := tls.Client(dial(t, addr, ""), &tls.Config{RootCAs: ca.Pool(), ServerName: "kai"})
		if code, body := exchange(t, c, "GET /metrics", readToken, ""); code != http.StatusOK {
			t.Errorf("over TLS: %d %s", code, body)
		}
	}
	for path, want := range map[string]int{"/livez": 200, "/readyz": 200, "/settledz": 200, "/": 400, "/metrics": 400} {
		code, body := exchange(t, dial(t, addr, ""), "GET "+path, adminToken, "")
		if code != want || want == 400 && !strings.Contains(body, "https://") {
			t.Errorf("%s in plaintext: %d %s", path, code, body)
		}
	}
}

const halfAHandshake = "\x16\x03\x01"

func TestStalledHandshakesAndHeadersAreClosed(t *testing.T) {
	certificate := securetest.NewCA(t).Issue(t, "kai")
	addr := protected(t, func() *tls.Certificate { return &certificate.TLS }, 50*time.Millisecond)
	for _, sent := range []string{"", halfAHandshake, "GET /livez HTTP/1.1\r\nHost"} {
		if _, err := io.ReadAll(dial(t, addr, sent)); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("the connection stays open after %q", sent)
		}
	}
}

func TestStalledConnectionsStarveNobody(t *testing.T) {
	ca := securetest.NewCA(t)
	certificate := ca.Issue(t, "kai")
	addr := protected(t, func() *tls.Certificate { return &certificate.TLS }, time.Hour)
	connect := func() net.Conn {
		return tls.Client(dial(t, addr, ""), &tls.Config{RootCAs: ca.Pool(), ServerName: "kai"})
	}
	scraper := connect()
	exchange(t, scraper, "GET /metrics", readToken, "")
	first := dial(t, addr, halfAHandshake)
	for range maxStrangers {
		dial(t, addr, halfAHandshake)
	}
	if code, _ := exchange(t, connect(), "GET /readyz", "", ""); code != http.StatusOK {
		t.Errorf("a new health check: %d", code)
	}
	if code, _ := exchange(t, scraper, "GET /metrics", readToken, ""); code != http.StatusOK {
		t.Errorf("the authenticated connection: %d", code)
	}
	if _, err := io.ReadAll(first); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the oldest stalled connection is still open")
	}
}

func TestAuthenticatedConnectionsAreBounded(t *testing.T) {
	addr := protected(t, nil, time.Hour)
	var open []net.Conn
	for i := range maxAdmitted + 1 {
		open = append(open, dial(t, addr, ""))
		exchange(t, open[i], "GET /metrics", readToken, "")
		exchange(t, open[0], "GET /metrics", readToken, "") // the oldest stays in use, like a restore's
	}
	if _, err := io.ReadAll(open[1]); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the least recently used connection is still open")
	}
	exchange(t, open[2], "GET /metrics", readToken, "")
}

// The body is never sent, so a server that waited for it would not answer.
func TestRefusalsDoNotWaitForTheBody(t *testing.T) {
	addr := protected(t, nil, time.Hour)
	const multipart = "Content-Type: multipart/form-data; boundary=b\r\n"
	for _, c := range []struct {
		line, token, headers string
		want                 int
	}{
		{"POST /api/drain", adminToken, multipart + "Content-Length: 100000\r\n", 413},
		{"POST /api/recover", adminToken, multipart + "Content-Length: 5000000000\r\nExpect: 100-continue\r\n", 413},
		{"POST /api/drain", adminToken, "Transfer-Encoding: chunked\r\n\r\nfffffff\r\n" + strings.Repeat("x", maxBody), 413},
		{"POST /api/drain", "", "Content-Length: 10\r\n", 401},
		{"POST /api/drain", readToken, "Transfer-Encoding: chunked\r\n", 403},
		{"GET /livez", "", "Transfer-Encoding: chunked\r\n", 200},
		{"OPTIONS *", "", "", 401},
	} {
		if code, body := exchange(t, dial(t, addr, ""), c.line, c.token, c.headers); code != c.want {
			t.Errorf("%s with %.80q: %d %s", c.line, c.headers, code, body)
		}
	}
}
