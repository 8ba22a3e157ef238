package node

import (
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"slices"
	"strings"

	"kai/node/internal/base/limits"
	"kai/node/internal/base/unixsocket"
	"kai/node/internal/cluster/membership"
	"kai/node/internal/host/config"
)

// Listeners are a node's sockets. Run binds those that are nil and that its Config names.
type Listeners struct {
	Clients, Peers, Admin net.Listener
	Gossip                *membership.Sockets
	// Socket serves clients on a Unix socket, beside Clients or instead of it.
	Socket net.Listener
}

// ListenLoopback binds all of a node's sockets to ports that the system chooses.
func ListenLoopback() (l Listeners, err error) {
	const anyPort = "127.0.0.1:0"
	if l.Gossip, err = membership.Listen(anyPort); err == nil {
		err = l.bind(anyPort, anyPort, anyPort)
	}
	if err != nil {
		l.Close()
	}
	return l, err
}

// Environ returns the variables that name l's addresses. All sockets must be bound.
func (l Listeners) Environ() map[string]string {
	return map[string]string{
		"KAI_LISTEN": l.clientAddrs(), "KAI_PEER_LISTEN": l.Peers.Addr().String(),
		"KAI_ADMIN_LISTEN": l.Admin.Addr().String(), "KAI_GOSSIP_LISTEN": l.Gossip.Addr(),
	}
}

// Close closes the sockets that are still open.
func (l Listeners) Close() {
	for _, ln := range []net.Listener{l.Clients, l.Socket, l.Peers, l.Admin} {
		if ln != nil {
			_ = ln.Close()
		}
	}
	if l.Gossip != nil {
		l.Gossip.Close()
	}
}

// guarded returns listeners that refuse connections before the store runs out of file descriptors.
func (l Listeners) guarded(log *slog.Logger) Listeners {
	for _, ln := range []*net.Listener{&l.Clients, &l.Socket} {
		if *ln != nil {
			*ln = limits.GuardClients(*ln, log)
		}
	}
	l.Peers, l.Admin = limits.GuardPeers(l.Peers, log), limits.GuardPeers(l.Admin, log)
	return l
}

// watchSocket returns the task that keeps the Unix socket reachable, or nil if there is none.
func (n *node) watchSocket(socket net.Listener) func(context.Context) error {
	if socket == nil {
		return nil
	}
	return func(ctx context.Context) error {
		unixsocket.Watch(ctx, socket, n.Lifecycle.SetSocketFault)
		return nil
	}
}

// forClients returns the listeners of memcache clients.
func (l Listeners) forClients() []net.Listener {
	return slices.DeleteFunc([]net.Listener{l.Clients, l.Socket}, func(ln net.Listener) bool { return ln == nil })
}

// clientAddrs names those listeners as KAI_LISTEN does.
func (l Listeners) clientAddrs() string {
	var all []string
	if l.Clients != nil {
		all = append(all, l.Clients.Addr().String())
	}
	if l.Socket != nil {
		all = append(all, unixsocket.Scheme+l.Socket.Addr().String())
	}
	return strings.Join(all, ",")
}

// bindAll opens the missing listeners of c.
func (l *Listeners) bindAll(c Config) error {
	err := l.bind(config.TCPAddr(c.Listen), c.PeerListen.String(), c.AdminListen.String())
	path := config.SocketPath(c.Listen)
	if err != nil || path == "" || l.Socket != nil {
		return err
	}
	if l.Socket, err = unixsocket.Listen(path, fs.FileMode(c.SocketMode)); err != nil {
		return fmt.Errorf("KAI_LISTEN: %w", err)
	}
	return nil
}

// bind opens the missing TCP listeners, up to the first failure. Package membership binds the gossip port.
func (l *Listeners) bind(clients, peers, admin string) (err error) {
	// Go's default is Multipath TCP, whose sockets take no filter. An overloaded node needs one for its clients.
	var plain net.ListenConfig
	plain.SetMultipathTCP(false)
	open := func(ln *net.Listener, variable, addr string) {
		if err != nil || *ln != nil || addr == "" {
			return
		}
		if *ln, err = plain.Listen(context.Background(), "tcp", addr); err != nil {
			err = fmt.Errorf("%s: %w; use an address that this machine has (or :PORT for all) and a free port",
				variable, err)
		}
	}
	open(&l.Clients, "KAI_LISTEN", clients)
	open(&l.Peers, "KAI_PEER_LISTEN", peers)
	open(&l.Admin, "KAI_ADMIN_LISTEN", admin)
	return err
}
