package membership

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"
)

// Sockets is a TCP listener and a UDP socket bound to the same address. Gossip needs both.
type Sockets struct {
	TCP net.Listener
	UDP net.PacketConn
}

// Listen binds gossip sockets to addr (ip:port). Port 0 selects a port that is free for both protocols.
func Listen(addr string) (*Sockets, error) {
	const maxAttempts = 100
	bind, err := bindAddr(addr)
	if err != nil {
		return nil, fmt.Errorf("gossip listen address %q: %w", addr, err)
	}
	for attempt := 1; ; attempt++ {
		tcp, err := net.Listen("tcp", bind.String())
		if err != nil {
			return nil, err
		}
		udp, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(tcp.Addr().(*net.TCPAddr).AddrPort()))
		if err == nil {
			_ = udp.SetReadBuffer(2 << 20) // best effort; the size that memberlist asks for
			return &Sockets{TCP: tcp, UDP: udp}, nil
		}
		_ = tcp.Close()
		if bind.Port() != 0 || !errors.Is(err, syscall.EADDRINUSE) || attempt == maxAttempts {
			return nil, err
		}
	}
}

// Addr returns the bound address as ip:port.
func (s *Sockets) Addr() string { return s.TCP.Addr().String() }

// Close closes both sockets.
func (s *Sockets) Close() error { return errors.Join(s.TCP.Close(), s.UDP.Close()) }

// socketTransport is a memberlist.Transport over Sockets. memberlist's own transport cannot adopt bound sockets.
type socketTransport struct {
	sockets *Sockets
	log     *slog.Logger
	packets chan *memberlist.Packet
	streams chan net.Conn
	closed  chan struct{}
	closing sync.Once
	readers sync.WaitGroup
}

func newSocketTransport(s *Sockets, log *slog.Logger) *socketTransport {
	t := &socketTransport{
		sockets: s, log: log,
		packets: make(chan *memberlist.Packet), streams: make(chan net.Conn), closed: make(chan struct{}),
	}
	t.readers.Go(t.acceptStreams)
	t.readers.Go(t.readPackets)
	return t
}

func (t *socketTransport) acceptStreams() {
	for {
		conn, err := t.sockets.TCP.Accept()
		if err != nil {
			if t.retry(err) {
				continue
			}
			return
		}
		select {
		case t.streams <- conn:
		case <-t.closed:
			_ = conn.Close()
			return
		}
	}
}

func (t *socketTransport) readPackets() {
	buf := make([]byte, 64<<10)
	for {
		n, from, err := t.sockets.UDP.ReadFrom(buf)
		if err != nil && !t.retry(err) {
			return
		}
		if n <= 0 {
			continue
		}
		select {
		case t.packets <- &memberlist.Packet{Buf: bytes.Clone(buf[:n]), From: from, Timestamp: time.Now()}:
		case <-t.closed:
			return
		}
	}
}

// retry pauses after a socket error and reports whether the socket is still open.
func (t *socketTransport) retry(err error) bool {
	if errors.Is(err, net.ErrClosed) {
		return false
	}
	t.log.Warn("cannot read from a gossip socket; retrying", "error", err)
	select {
	case <-t.closed:
		return false
	case <-time.After(time.Second):
		return true
	}
}

func (t *socketTransport) FinalAdvertiseAddr(ip string, port int) (net.IP, int, error) {
	addr, err := netip.ParseAddrPort(t.sockets.Addr())
	if ip != "" {
		addr, err = netip.ParseAddrPort(net.JoinHostPort(ip, fmt.Sprint(port)))
	}
	if err == nil && addr.Addr().IsUnspecified() {
		err = errors.New("sockets bound to all interfaces need an advertised address")
	}
	return addr.Addr().Unmap().AsSlice(), int(addr.Port()), err
}

func (t *socketTransport) WriteTo(b []byte, addr string) (time.Time, error) {
	to, err := net.ResolveUDPAddr("udp", addr)
	if err == nil {
		_, err = t.sockets.UDP.WriteTo(b, to)
	}
	return time.Now(), err
}

func (t *socketTransport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return net.DialTimeout("tcp", addr, timeout)
}

func (t *socketTransport) PacketCh() <-chan *memberlist.Packet { return t.packets }
func (t *socketTransport) StreamCh() <-chan net.Conn           { return t.streams }

func (t *socketTransport) Shutdown() (err error) {
	t.closing.Do(func() {
		close(t.closed)
		err = t.sockets.Close()
		t.readers.Wait()
	})
	return err
}
