package web

import (
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
)

// boundTo is a listener that has only an address.
type boundTo struct {
	net.Listener
	ip string
}

func (b boundTo) Addr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(b.ip), Port: 11214} }

func TestWithoutTokensOtherMachinesGetOnlyProbesAndMetrics(t *testing.T) {
	own := []string{"Host", "192.0.2.5:11214", "Remote", "192.0.2.5:50000"}
	for _, c := range []struct {
		local   bool
		listen  string
		headers []string
	}{
		{true, "::", nil},
		{true, "::", []string{"Host", "LocalHost:11214"}},
		{true, "::", []string{"Host", "[::1]", "Remote", "[::1]:50000"}},
		{true, "::", []string{"Remote", "[::ffff:127.0.0.1]:50000"}},
		{true, "192.0.2.5", own},
		{false, "::", own}, // as a rootless container sees the callers of a published port
		{false, "192.0.2.5", []string{"Host", "192.0.2.5:11214", "Remote", "192.0.2.1:50000"}},
		{false, "::", []string{"Remote", "192.0.2.1:50000"}},
		{false, "::", []string{"Host", "rebound.example:11214"}},
		{false, "::", []string{"Host", "127.0.0.1.rebound.example"}},
		{false, "::", []string{"Host", ""}},
		{false, "::", []string{"X-Forwarded-For", "192.0.2.1"}},
		{false, "::", []string{"Forwarded", "for=192.0.2.1"}},
		{false, "::", []string{"X-Real-IP", ""}},
	} {
		g := newGuard(stubbed(), Options{Listener: boundTo{ip: c.listen}})
		for _, r := range stubbed() {
			want := http.StatusForbidden
			if c.local || r.role == roleOpen || r.path == "/metrics" {
				want = http.StatusNoContent
			}
			if w := reply(g, request(r.method, r.path, "", nil, c.headers...)); w.Code != want {
				t.Errorf("%q on %s: %s gets %d, want %d", c.headers, c.listen, r.pattern(), w.Code, want)
			}
		}
		g.audit.flush()
		unready := &fake{reasons: []string{"10.0.0.7 is down"}}
		g = newGuard(routes, Options{Listener: boundTo{ip: c.listen}, Source: unready})
		w := reply(g, request("GET", "/readyz", "", nil, c.headers...))
		if w.Code != http.StatusServiceUnavailable || strings.Contains(w.Body.String(), "10.0.0.7") != c.local {
			t.Errorf("%q on %s: /readyz gives %d %q", c.headers, c.listen, w.Code, w.Body)
		}
	}
}

func TestWithoutTokensOtherSitesNeitherReadKeysNorStartProfiles(t *testing.T) {
	g := newGuard(stubbed(), Options{})
	for _, path := range []string{keysRoute.path, "/debug/pprof/profile"} {
		w := reply(g, request("GET", path, "", nil, "Sec-Fetch-Site", "cross-site"))
		if w.Code != http.StatusForbidden {
			t.Errorf("%s: %d", path, w.Code)
		}
	}
}

func TestClusterTokensCountOnlyOnANodeWithoutTokens(t *testing.T) {
	derived := []string{wrongToken + "x", nextToken}
	readOnly := Access{ClusterTokens: derived, ReadTokens: []string{readToken}}
	for _, c := range []struct {
		access        Access
		token, remote string
		want          int
	}{
		{Access{ClusterTokens: derived}, nextToken, "192.0.2.1:1", http.StatusNoContent},
		{Access{ClusterTokens: derived}, wrongToken, "192.0.2.1:1", http.StatusForbidden},
		{Access{ClusterTokens: derived}, "", "192.0.2.1:1", http.StatusForbidden},
		{Access{ClusterTokens: derived}, "", "127.0.0.1:1", http.StatusNoContent},
		{readOnly, nextToken, "192.0.2.1:1", http.StatusUnauthorized},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := newGuard(stubbed(), Options{Access: &c.access})
			defer g.audit.flush()
			if w := reply(g, request("POST", "/api/seal", c.token, nil, "Remote", c.remote)); w.Code != c.want {
				t.Errorf("%+v: %d", c, w.Code)
			}
		})
	}
}
