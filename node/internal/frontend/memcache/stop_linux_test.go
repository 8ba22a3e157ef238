package memcache

import (
	"context"
	"net"
	"net/netip"
	"testing"
	"time"

	"kai/node/internal/frontend/proxy"
	"kai/node/internal/lifecycle/idle"
	"kai/node/internal/test/testwait"
)

const proxyHeader = "PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\n"

var loopbackProxies = proxy.Trusted{netip.MustParsePrefix("127.0.0.0/8")}

// A connection that was just accepted still has to read its PROXY header, or to look for a TLS handshake.
func TestStopServesConnectionsThatAreOpening(t *testing.T) {
	for name, c := range map[string]struct {
		header   string
		identify func(net.Conn) (net.Addr, error)
	}{
		"PROXY header": {proxyHeader, loopbackProxies.Client},
		"optional TLS": {"", func(nc net.Conn) (net.Addr, error) { return nc.RemoteAddr(), nil }},
	} {
		t.Run(name, func(t *testing.T) {
			ln, _ := listenLocally(t)
			nc := dial(t, ln.Addr().String())
			sendText(t, nc, c.header+"set k 0 0 1 noreply\r\nv\r\n")
			_ = nc.Close()
			m := newModel()
			o := permissive(m)
			withTLS(t, &o)
			o.DrainTimeout, o.Security.TLSOptional = time.Hour, true
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			o.Client = func(nc net.Conn) (net.Addr, error) {
				stop()
				time.Sleep(10 * queueTick) // as on a busy node, the stop overtakes this goroutine
				return c.identify(nc)
			}
			if err := NewServer(o).Serve(ctx, ln); err != nil || len(m.records) != 1 {
				t.Errorf("%d writes are applied; error: %v", len(m.records), err)
			}
		})
	}
}

// A stop neither waits for a client that has more to send before its first request, nor blames its load balancer.
func TestStopEndsConnectionsThatStallWhileOpening(t *testing.T) {
	ln, _ := listenLocally(t)
	dial(t, ln.Addr().String())
	sendText(t, dial(t, ln.Addr().String()), proxyHeader[:10])
	q := listenQueue{raw: rawConnOf(ln)}
	testwait.Until(t, "both clients are queued", func() bool { return q.length() == 2 })
	o := permissive(newModel())
	o.DrainTimeout, o.Client = time.Hour, loopbackProxies.Client
	ctx, stop := context.WithCancel(t.Context())
	stop()
	s := NewServer(o)
	if err := s.Serve(ctx, ln); err != nil || refusalsOf(s, causeProxyHeader) != 0 {
		t.Errorf("%d headers are called invalid; error: %v", refusalsOf(s, causeProxyHeader), err)
	}
}

// The supervisor's socket must queue the clients of the next start, even if the node lets go of it during a flood.
func TestWithdrawnSocketLosesItsFilter(t *testing.T) {
	ln, closed := listenLocally(t)
	pausable := idle.NewListener(ln.(*net.TCPListener))
	q := newListenQueue(pausable)
	if err := q.admit(0); err != nil || !closed() {
		t.Fatalf("closed: %t; error: %v", closed(), err)
	}
	pausable.Withdraw()
	if q.open(); closed() {
		t.Error("the supervisor's queue stays closed")
	}
}
