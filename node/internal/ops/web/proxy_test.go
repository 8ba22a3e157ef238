package web

import (
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"kai/node/internal/frontend/proxy"
	"kai/node/internal/test/securetest"
)

const (
	proxyV1      = "PROXY TCP4 203.0.113.7 10.0.0.1 999 11214\r\n"
	proxyV2Local = "\r\n\r\n\x00\r\nQUIT\n\x20\x00\x00\x00" // a balancer's own connection
)

var loopbackBalancer = proxy.Trusted{netip.MustParsePrefix("127.0.0.0/8")}

func TestProxyHeaderIsOptional(t *testing.T) {
	ca := securetest.NewCA(t)
	certificate := ca.Issue(t, "kai")
	plain := protectedBehind(t, loopbackBalancer, nil, time.Hour)
	encrypted := protectedBehind(t, loopbackBalancer, func() *tls.Certificate { return &certificate.TLS }, time.Hour)
	for _, header := range []string{"", proxyV1, proxyV2Local} {
		for _, c := range []struct {
			addr, line, token string
			want              int
			body              string
		}{
			{plain, "GET /readyz", "", http.StatusOK, ""},
			{encrypted, "GET /readyz", "", http.StatusOK, ""},
			{plain, "POST /api/drain", readToken, http.StatusForbidden, ""}, // starts like a header
			{encrypted, "POST /api/drain", readToken, http.StatusBadRequest, "requires TLS"},
		} {
			code, body := exchange(t, dial(t, c.addr, header), c.line, c.token, "")
			if code != c.want || !strings.Contains(body, c.body) {
				t.Errorf("%q, then %s: got %d %s, want %d", header, c.line, code, body, c.want)
			}
		}
		c := tls.Client(dial(t, encrypted, header), &tls.Config{RootCAs: ca.Pool(), ServerName: "kai"})
		if code, body := exchange(t, c, "GET /metrics", readToken, ""); code != http.StatusOK {
			t.Errorf("%q, then TLS: %d %s", header, code, body)
		}
	}
}

func TestBadProxyHeadersAreRefused(t *testing.T) {
	trusting := protectedBehind(t, loopbackBalancer, nil, time.Hour)
	distrusting := protectedBehind(t, proxy.Trusted{netip.MustParsePrefix("10.0.0.0/8")}, nil, time.Hour)
	impatient := protectedBehind(t, loopbackBalancer, nil, 50*time.Millisecond)
	const request = "GET /readyz HTTP/1.0\r\n\r\n"
	for _, c := range []struct{ addr, sent string }{
		{distrusting, proxyV1 + request}, {distrusting, proxyV2Local + request},
		{trusting, "PROXY TCP4 x\r\n" + request}, {impatient, "PRO"}, {impatient, "PROXY TCP4"},
	} {
		reply, err := io.ReadAll(dial(t, c.addr, c.sent))
		if errors.Is(err, os.ErrDeadlineExceeded) || strings.Contains(string(reply), "200 OK") {
			t.Errorf("%q: got %q, %v", c.sent, reply, err)
		}
	}
}
