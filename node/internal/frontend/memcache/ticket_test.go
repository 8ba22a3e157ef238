package memcache

import (
	"crypto/tls"
	"io"
	"net"
	"testing"
)

// forgetfulConn hands out its input one byte at a time, so that a test can discard what a handshake has left of it.
type forgetfulConn struct {
	net.Conn
	unread []byte
}

func (f *forgetfulConn) Read(p []byte) (int, error) {
	if len(f.unread) == 0 {
		input := make([]byte, 64<<10)
		n, err := f.Conn.Read(input)
		if err != nil {
			return 0, err
		}
		f.unread = input[:n]
	}
	p[0], f.unread = f.unread[0], f.unread[1:]
	return 1, nil
}

func TestNothingFollowsTheHandshakeAndSessionsResume(t *testing.T) {
	o := permissive(newModel())
	config := withTLS(t, &o)
	_, addr := start(t, o)
	for _, config.MaxVersion = range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		config.ClientSessionCache = tls.NewLRUClientSessionCache(1)
		for _, resumed := range []bool{false, true, true} {
			below := &forgetfulConn{Conn: dial(t, addr)}
			nc := tls.Client(below, config.Clone())
			if err := nc.Handshake(); err != nil || len(below.unread) > 0 || nc.ConnectionState().DidResume != resumed {
				t.Fatalf("version %x: %v, %d more bytes, resumed: %t, want %t",
					config.MaxVersion, err, len(below.unread), nc.ConnectionState().DidResume, resumed)
			}
			if _, err := io.WriteString(nc, "version\r\n"); err != nil {
				t.Fatal(err)
			}
			expect(t, nc, versionLine)
		}
	}
}
