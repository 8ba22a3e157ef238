package config

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"strconv"
	"strings"

	"kai/node/internal/base/unixsocket"
)

// ListenAddr is an IP address and a port to listen on. That of the clients can also be a Unix socket, or both.
type ListenAddr struct {
	addr   netip.AddrPort
	socket string
}

// MakeListenAddr wraps addr, which must be valid.
func MakeListenAddr(addr netip.AddrPort) ListenAddr { return ListenAddr{addr: addr} }

// WithSocket returns a with the Unix socket at path.
func WithSocket(a ListenAddr, path string) ListenAddr { return ListenAddr{a.addr, path} }

// SocketPath returns the path of a's Unix socket, or nothing.
func SocketPath(a ListenAddr) string { return a.socket }

// TCPAddr returns a's host:port, or nothing if it is only a Unix socket.
func TCPAddr(a ListenAddr) string {
	if a.socketOnly() {
		return ""
	}
	return a.addr.String()
}

func (a ListenAddr) socketOnly() bool { return a.socket != "" && !a.addr.IsValid() }

// String is host:port, as net.Listen takes it. With a Unix socket it is unix:PATH, or both with a comma between them.
func (a ListenAddr) String() string {
	switch {
	case a.socket == "":
		return a.addr.String()
	case a.socketOnly():
		return unixsocket.Scheme + a.socket
	}
	return a.addr.String() + "," + unixsocket.Scheme + a.socket
}

// IP is the address to listen on; the unspecified address means all interfaces. A Unix socket alone has no valid one.
func (a ListenAddr) IP() netip.Addr { return a.addr.Addr() }

// Port is from 1 to 65535 in a Config that Load made, or 0 for a Unix socket alone.
func (a ListenAddr) Port() uint16 { return a.addr.Port() }

// Dial is where a process on the same machine reaches the address: host:port if it has one, and otherwise unix:PATH.
func (a ListenAddr) Dial() string {
	switch ip := a.IP(); {
	case a.socketOnly():
		return a.String()
	case !ip.IsUnspecified():
		return a.addr.String()
	case ip.Is4():
		return netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), a.Port()).String()
	default:
		return net.JoinHostPort("localhost", strconv.Itoa(int(a.Port())))
	}
}

// UnmarshalText accepts ip:port, localhost:port, and :port for all interfaces. It also accepts unix:PATH, alone or with
// one of those and a comma between them.
func (a *ListenAddr) UnmarshalText(text []byte) (err error) {
	var parsed ListenAddr
	for part := range strings.SplitSeq(string(text), ",") {
		path, isSocket := unixsocket.Path(part)
		switch {
		case isSocket && parsed.socket != "" || !isSocket && parsed.addr.IsValid():
			err = errors.New("has more than one TCP address or Unix socket")
		case isSocket:
			parsed.socket, err = path, checkSocketPath(path)
		case strings.HasPrefix(part, unixsocket.Scheme):
			err = errors.New("the path of the socket has no directory; use a path such as unix:./kai.sock")
		default:
			parsed.addr, err = parseAddrPort(part)
		}
		if err != nil {
			return err
		}
	}
	*a = parsed
	return nil
}

func checkSocketPath(path string) error {
	if cause, _ := syntaxHint(path); cause != "" {
		return errors.New(cause)
	}
	switch {
	case len(path) > unixsocket.MaxPath:
		return fmt.Errorf("the path of the socket is too long; use one of at most %d bytes", unixsocket.MaxPath)
	case strings.HasPrefix(path, "@"):
		return errors.New("an abstract socket has no permissions; use a path such as unix:/run/kai/kai.sock")
	case strings.HasPrefix(path, "~"):
		return errors.New("includes a ~ that was not expanded; use an absolute path")
	case strings.HasSuffix(path, "/"):
		return errors.New("names a directory; use the path of the socket, such as unix:/run/kai/kai.sock")
	}
	return nil
}

// parseAddrPort turns an empty host into 0.0.0.0, which package net takes for IPv6 too where there is IPv6. [::] would
// fail where there is none.
func parseAddrPort(text string) (netip.AddrPort, error) {
	host, port, err := net.SplitHostPort(text)
	if err != nil {
		return netip.AddrPort{}, errors.New("is not host:port")
	}
	switch strings.ToLower(host) {
	case "", "*":
		host = "0.0.0.0"
	case "localhost":
		host = "127.0.0.1"
	}
	ip, err := netip.ParseAddr(host)
	if err != nil {
		return netip.AddrPort{}, errors.New("the host is not an IP address")
	}
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil || n == 0 {
		return netip.AddrPort{}, errors.New("the port is not a number from 1 to 65535")
	}
	return netip.AddrPortFrom(ip, uint16(n)), nil
}

// SocketMode holds the permissions of a Unix socket. A client needs the permission to write.
type SocketMode fs.FileMode

func (m SocketMode) String() string { return fmt.Sprintf("%04o", uint32(m)) }

// UnmarshalText accepts octal digits, as chmod does.
func (m *SocketMode) UnmarshalText(text []byte) error {
	mode, err := strconv.ParseUint(strings.TrimPrefix(string(text), "0o"), 8, 9)
	switch {
	case err != nil:
		return errors.New("is not an octal mode up to 0777")
	case mode&0o600 != 0o600: // such as 384, which is 0600 after YAML has read it as a number
		return errors.New("does not let the node's own user connect")
	}
	*m = SocketMode(mode)
	return nil
}
