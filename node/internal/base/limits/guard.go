package limits

import (
	"errors"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/time/rate"
)

// tooMany is what memcached answers beyond its connection limit.
const tooMany = "ERROR Too many open connections\r\n"

// clients holds the client connections by descriptor, which are the process's. A closed one stays until its number is
// used again.
var clients = struct {
	sync.Mutex
	byFile map[uintptr]clientConn
}{byFile: map[uintptr]clientConn{}}

// clientConn is a TCP or Unix connection.
type clientConn interface {
	syscall.Conn
	CloseRead() error
}

// guard is a listener that closes new connections while too few descriptors are free. It does not wrap the others.
type guard struct {
	net.Listener
	clients bool
	log     *slog.Logger
	warning rate.Sometimes
}

// GuardClients returns a listener that leaves FileReserve.Clients descriptors free.
// ShedClients may end its connections.
func GuardClients(l net.Listener, log *slog.Logger) net.Listener {
	return &guard{Listener: l, clients: true, log: log, warning: rate.Sometimes{Interval: time.Minute}}
}

// GuardPeers returns a listener that leaves FileReserve.Peers descriptors free.
func GuardPeers(l net.Listener, log *slog.Logger) net.Listener {
	return &guard{Listener: l, log: log, warning: rate.Sometimes{Interval: time.Minute}}
}

// Accept implements net.Listener.
func (g *guard) Accept() (net.Conn, error) {
	for {
		conn, err := g.Listener.Accept()
		if err != nil {
			return nil, err
		}
		limit := FileLimit()
		reserve := ReserveOf(limit).Peers
		if g.clients {
			reserve = ReserveOf(limit).Clients
		}
		if FreeFiles(limit, reserve) == reserve {
			g.track(conn)
			return conn, nil
		}
		g.warning.Do(func() {
			g.log.Warn("connections are refused to keep file descriptors for the store; "+
				"raise the limit (ulimit -Hn, LimitNOFILE=), or use fewer connections",
				"listen", g.Addr().String(), "open_files_limit", limit)
		})
		if g.clients {
			_ = conn.SetWriteDeadline(time.Now().Add(time.Second))
			_, _ = conn.Write([]byte(tooMany))
		}
		_ = conn.Close()
	}
}

// SetDeadline interrupts Accept, if the wrapped listener can do that.
func (g *guard) SetDeadline(t time.Time) error {
	if l, ok := g.Listener.(interface{ SetDeadline(time.Time) error }); ok {
		return l.SetDeadline(t)
	}
	return errors.ErrUnsupported
}

// SyscallConn gives access to the socket, if the wrapped listener does.
func (g *guard) SyscallConn() (syscall.RawConn, error) {
	if l, ok := g.Listener.(syscall.Conn); ok {
		return l.SyscallConn()
	}
	return nil, errors.ErrUnsupported
}

func (g *guard) track(conn net.Conn) {
	client, ok := conn.(clientConn)
	if !ok || !g.clients {
		return
	}
	if raw, err := client.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			clients.Lock()
			defer clients.Unlock()
			clients.byFile[fd] = client
		})
	}
}

// ShedClients ends up to n client connections, and returns how many it found. It only shuts down their reading side:
// the server answers the requests that it has, and then closes them.
func ShedClients(n int) (shed int) {
	clients.Lock()
	defer clients.Unlock()
	for _, fd := range slices.Backward(slices.Sorted(maps.Keys(clients.byFile))) {
		if shed == n {
			break
		}
		if clients.byFile[fd].CloseRead() == nil {
			shed++
		}
		delete(clients.byFile, fd)
	}
	return shed
}
