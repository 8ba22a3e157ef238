// Package simnet is a network in memory for programs that run under testing/synctest. Streams behave as TCP does: a
// cut delays their data and loses none. Packets are lost.
package simnet

import (
	"context"
	"encoding/binary"
	"hash/crc32"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// Network connects hosts. One lock guards all of it, and nothing waits while holding that lock.
type Network struct {
	mu     sync.Mutex
	random *rand.Rand
	hosts  map[netip.Addr]*Host
	cuts   map[path]int // how many faults block a path
	lossy  map[netip.Addr]int
	trace  uint32 // the checksum of the time, path and content of every packet
	header []byte // a buffer for the trace
}

type path struct{ from, to netip.Addr }

// New returns a network without hosts.
func New(seed uint64) *Network {
	return &Network{
		random: rand.New(rand.NewPCG(seed, 1)),
		hosts:  map[netip.Addr]*Host{}, cuts: map[path]int{}, lossy: map[netip.Addr]int{},
	}
}

// Cut blocks one direction between two addresses until heal is called.
func (n *Network) Cut(from, to netip.Addr) (heal func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cuts[path{from, to}]++
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.cuts[path{from, to}]--
		if h := n.hosts[to]; h != nil {
			for _, c := range h.conns {
				c.wake.Reset(0)
			}
		}
	}
}

// Degrade loses a quarter of the packets of an address until heal is called. Streams wait for retransmissions instead.
func (n *Network) Degrade(ip netip.Addr) (heal func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lossy[ip]++
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.lossy[ip]--
	}
}

// transit draws the fate of one packet. The caller holds n.mu.
func (n *Network) transit(p path, data []byte) (delay time.Duration, lost bool) {
	n.header = binary.BigEndian.AppendUint64(n.header[:0], uint64(time.Now().UnixNano()))
	n.header = append(append(n.header, p.from.AsSlice()...), p.to.AsSlice()...)
	n.trace = crc32.Update(crc32.Update(n.trace, castagnoli, n.header), castagnoli, data)
	lost = n.lossy[p.from]+n.lossy[p.to] > 0 && n.random.IntN(4) == 0
	return 200*time.Microsecond + time.Duration(n.random.Int64N(int64(time.Millisecond))), lost
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Trace is a checksum of all traffic so far.
func (n *Network) Trace() uint32 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.trace
}

// Host is the network stack of one process.
type Host struct {
	network   *Network
	ip        netip.Addr
	listeners map[uint16]*listener
	conns     []*conn // oldest first: the order of a map would depend on addresses
	gossip    *Transport
	nextPort  uint16
	closed    bool
	silent    bool // closed, and nothing answers at its address
}

// Attach gives a new process the address ip. Connections to an earlier process at that address are reset.
func (n *Network) Attach(ip netip.Addr) *Host {
	n.mu.Lock()
	defer n.mu.Unlock()
	if old := n.hosts[ip]; old != nil {
		old.close(false)
	}
	n.hosts[ip] = &Host{network: n, ip: ip, listeners: map[uint16]*listener{}}
	return n.hosts[ip]
}

// Close ends the process, whose peers find their connections reset. If silent, its machine has lost power, and they
// get no answer at all.
func (h *Host) Close(silent bool) {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	h.close(silent)
}

func (h *Host) close(silent bool) {
	h.closed, h.silent = true, silent
	for _, c := range h.conns {
		c.fail(net.ErrClosed)
		if !silent {
			c.closeWrite()
		}
	}
	if !silent {
		h.conns = nil
	}
}

type listener struct {
	host    *Host
	port    uint16
	backlog chan net.Conn
	closed  chan struct{}
	// paused is true while the deadline has passed. nudge makes Accept look at it.
	paused atomic.Bool
	nudge  chan struct{}
}

// Listen accepts connections on a port.
func (h *Host) Listen(port uint16) net.Listener { return h.listen(port) }

func (h *Host) listen(port uint16) *listener {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	h.listeners[port] = &listener{
		host: h, port: port, backlog: make(chan net.Conn, 128), closed: make(chan struct{}),
		nudge: make(chan struct{}, 1),
	}
	return h.listeners[port]
}

func (l *listener) Accept() (net.Conn, error) {
	for !l.paused.Load() {
		select {
		case c := <-l.backlog:
			return c, nil
		case <-l.closed:
			return nil, net.ErrClosed
		case <-l.nudge:
		}
	}
	return nil, os.ErrDeadlineExceeded
}

// SetDeadline takes any time other than zero to be in the past.
func (l *listener) SetDeadline(t time.Time) error {
	l.paused.Store(!t.IsZero())
	select {
	case l.nudge <- struct{}{}:
	default:
	}
	return nil
}

func (l *listener) Addr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(l.host.ip, l.port))
}

func (l *listener) Close() error {
	l.host.network.mu.Lock()
	defer l.host.network.mu.Unlock()
	if l.host.listeners[l.port] != l {
		return net.ErrClosed
	}
	delete(l.host.listeners, l.port)
	close(l.closed)
	for {
		select {
		case c := <-l.backlog:
			c.(*conn).close()
		default:
			return nil
		}
	}
}

// DialContext connects to an ip:port. As TCP does, it repeats an unanswered attempt every second.
func (h *Host) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(address)
	for wait := time.Millisecond; err == nil; wait = time.Second {
		select {
		case <-ctx.Done():
			err = ctx.Err()
		case <-time.After(wait):
			var c *conn
			if c, err = h.connect(to); c != nil {
				return c, nil
			}
		}
	}
	return nil, &net.OpError{Op: "dial", Net: network, Addr: net.TCPAddrFromAddrPort(to), Err: err}
}

// connect returns nil and no error if nothing answers.
func (h *Host) connect(to netip.AddrPort) (*conn, error) {
	n := h.network
	n.mu.Lock()
	defer n.mu.Unlock()
	other := n.hosts[to.Addr()]
	if h.closed {
		return nil, net.ErrClosed
	}
	if other == nil || other.silent || n.cuts[path{h.ip, other.ip}]+n.cuts[path{other.ip, h.ip}] > 0 {
		return nil, nil
	}
	l := other.listeners[to.Port()]
	if l == nil || other.closed || len(l.backlog) == cap(l.backlog) {
		return nil, syscall.ECONNREFUSED
	}
	h.nextPort++
	near, far := newConn(h, 1<<15|h.nextPort), newConn(other, to.Port())
	near.peer, far.peer = far, near
	l.backlog <- far
	return near, nil
}
