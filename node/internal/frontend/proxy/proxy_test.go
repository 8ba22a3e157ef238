package proxy

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/iotest"
	"time"
)

const (
	v2     = "\r\n\r\n\x00\r\nQUIT\n"
	v2IPv4 = "\xc6\x33\x64\x09\x0a\x00\x00\x01\x03\xe8\x2b\xcb" // 198.51.100.9:1000 to 10.0.0.1:11211
)

var loopback = Trusted{netip.MustParsePrefix("127.0.0.0/8")}

// accept returns the server's end of a connection whose client has sent data and closed.
func accept(t *testing.T, data string) net.Conn {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	client, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	conn, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if _, err := io.WriteString(client, data); err != nil {
		t.Fatal(err)
	}
	return conn
}

func TestHeaderIsConsumedExactly(t *testing.T) {
	for header, want := range map[string]string{ // an empty address means the peer's
		"PROXY TCP4 203.0.113.7 10.0.0.1 999 11211\r\n":    "203.0.113.7:999",
		"PROXY TCP6 2001:db8::7 2001:db8::1 999 11211\r\n": "[2001:db8::7]:999",
		"PROXY UNKNOWN\r\n":                                       "",
		v2 + "\x21\x11\x00\x0c" + v2IPv4:                          "198.51.100.9:1000",
		v2 + "\x21\x11\x00\x11" + v2IPv4 + "\xea\x00\x02\x01\x41": "198.51.100.9:1000", // with an AWS extension
		v2 + "\x20\x00\x00\x00":                                   "",
		v2 + "\x20\x11\x00\x0c" + v2IPv4:                          "", // a health check
		"":                                                        "",
	} {
		for _, request := range []string{"get k\r\n", "\x80\x0a"} {
			conn, want := accept(t, header+request), want
			if want == "" {
				want = conn.RemoteAddr().String()
			}
			client, err := loopback.Client(conn)
			if rest, _ := io.ReadAll(conn); err != nil || client.String() != want || string(rest) != request {
				t.Errorf("%q: client %v, rest %q, error %v", header, client, rest, err)
			}
		}
		if _, err := readHeader(iotest.OneByteReader(strings.NewReader(header))); err != nil && header != "" {
			t.Errorf("%q, byte by byte: %v", header, err)
		}
	}
}

func TestBadHeadersAreRefused(t *testing.T) {
	for _, data := range []string{
		"PROXY TCP4 203.0.113.7\r\n", "PROXY TCP4 x y 1 2\r\n", "PROXY " + strings.Repeat("x", 200), "PRO", "\r\n",
		"POST / HTTP/1.1\r\n", v2 + "\x21\x11\xff\xff", v2 + "\x21\x11\x00\x0c\x01", v2 + "\x31\x11\x00\x0c" + v2IPv4,
	} {
		if client, err := loopback.Client(accept(t, data)); err == nil || errors.Is(err, io.EOF) {
			t.Errorf("%q: client %v, error %v", data, client, err)
		}
	}
}

func TestOnlyTrustedPeersSendHeaders(t *testing.T) {
	others := Trusted{netip.MustParsePrefix("10.0.0.0/8")}
	for _, header := range []string{"PROXY TCP4 203.0.113.7 10.0.0.1 999 11211\r\n", v2 + "\x21\x11\x00\x0c" + v2IPv4} {
		if client, err := others.Client(accept(t, header)); !errors.Is(err, errUntrusted) {
			t.Errorf("%q: client %v, error %v", header, client, err)
		}
	}
	conn := accept(t, "get k\r\n")
	if client, err := others.Client(conn); err != nil || client.String() != conn.RemoteAddr().String() {
		t.Errorf("a direct client: %v, error %v", client, err)
	}
}

func TestSilentConnectionsEndQuietly(t *testing.T) {
	drained := accept(t, "PROXY")
	if err := drained.SetReadDeadline(time.Unix(1, 0)); err != nil {
		t.Fatal(err)
	}
	for _, conn := range []net.Conn{accept(t, ""), drained} {
		if _, err := loopback.Client(conn); !errors.Is(err, io.EOF) {
			t.Errorf("got %v, want EOF", err)
		}
	}
}
