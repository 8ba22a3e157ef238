package secure_test

import (
	"net"
	"net/netip"
	"slices"
	"testing"

	"kai/node/internal/base/secure"
)

// namedConn records that it was closed.
type namedConn struct {
	net.Conn
	remote string
	closed *[]string
}

func (c namedConn) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(c.remote))
}

func (c namedConn) Close() error {
	*c.closed = append(*c.closed, c.remote)
	return nil
}

func TestPendingEvictsTheOldestOfTheLargestSource(t *testing.T) {
	var closed []string
	p := secure.Pending{Limit: 3}
	add := func(remote string) func() { return p.Add(namedConn{remote: remote, closed: &closed}) }
	release := add("192.0.2.1:1")
	for _, remote := range []string{"192.0.2.9:1", "192.0.2.9:2", "192.0.2.9:3", "192.0.2.2:1"} {
		add(remote)
	}
	release()
	release()
	add("192.0.2.3:1") // takes the released place
	add("192.0.2.4:1") // every source has one place, so the oldest connection goes
	if want := []string{"192.0.2.9:1", "192.0.2.9:2", "192.0.2.9:3"}; !slices.Equal(closed, want) {
		t.Errorf("closed %v, want %v", closed, want)
	}
}
