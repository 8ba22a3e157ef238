package membership

import (
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"kai/node/internal/base/secure"
)

// memberlist buffers a whole stream, up to 20 MiB, before it authenticates any of it, and serves any number at once.
const (
	maxStreams = 128
	// streamBytes is what each stream may read: the state of about 200 nodes. Larger ones share sharedStreamBytes.
	streamBytes       = 64 << 10
	sharedStreamBytes = 8 << 20
)

// The byte that selects the format of an encrypted message is not authenticated. Nodes send only format 1, and
// memberlist can panic on a valid message that claims the padded format 0.
const (
	paddedFormat = 0
	// formatOffset follows an encrypted stream's type and length.
	formatOffset = 5
)

var (
	errStreamTooLarge = errors.New("too many large gossip streams at once")
	errPaddedFormat   = errors.New("unsupported encryption format")
)

// createList starts memberlist. With keys, its transport limits what a sender can do before it is authenticated.
func (m *Membership) createList() (*memberlist.Memberlist, error) {
	o, c := &m.options, m.gossipConfig()
	if len(o.Keys) == 0 {
		return memberlist.Create(c)
	}
	// Without an advertised address, only memberlist's own transport can choose one.
	if bind, _ := bindAddr(o.Bind); c.Transport == nil && (o.Advertise != "" || !bind.Addr().IsUnspecified()) {
		sockets, err := Listen(o.Bind)
		if err != nil {
			return nil, err
		}
		c.Transport = newSocketTransport(sockets, m.log)
	}
	if c.Transport == nil {
		return memberlist.Create(c)
	}
	g := newGuard(m, c.Transport, 2+len(c.Label))
	c.Transport = g
	list, err := memberlist.Create(c)
	if err != nil {
		_ = g.Shutdown()
	}
	return list, err
}

// guard is a transport that filters and bounds what arrives on another.
type guard struct {
	memberlist.Transport
	m       *Membership
	label   int // bytes before the message in a packet or an incoming stream
	packets chan *memberlist.Packet
	streams chan net.Conn
	pending secure.Pending
	shared  atomic.Int64 // used of sharedStreamBytes

	closed  chan struct{}
	closing sync.Once
	relays  sync.WaitGroup
}

func newGuard(m *Membership, inner memberlist.Transport, label int) *guard {
	g := &guard{
		Transport: inner, m: m, label: label, pending: secure.Pending{Limit: maxStreams},
		packets: make(chan *memberlist.Packet), streams: make(chan net.Conn), closed: make(chan struct{}),
	}
	g.relays.Go(g.relayPackets)
	g.relays.Go(g.relayStreams)
	return g
}

func (g *guard) relayPackets() {
	for {
		select {
		case <-g.closed:
			return
		case p := <-g.Transport.PacketCh():
			// A plaintext ping starts with the same byte.
			if !g.m.options.AcceptPlaintext && len(p.Buf) > g.label && p.Buf[g.label] == paddedFormat {
				g.m.unauthenticated("a packet in plaintext or an unsupported format from=" + p.From.String())
				continue
			}
			select {
			case <-g.closed:
			case g.packets <- p:
			}
		}
	}
}

func (g *guard) relayStreams() {
	for {
		select {
		case <-g.closed:
			return
		case conn := <-g.Transport.StreamCh():
			stream := &guardedStream{Conn: conn, g: g, format: g.label + formatOffset, release: g.pending.Add(conn)}
			select {
			case <-g.closed:
				_ = stream.Close()
			case g.streams <- stream:
			}
		}
	}
}

func (g *guard) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	conn, err := g.Transport.DialTimeout(addr, timeout)
	if err != nil {
		return nil, err
	}
	return &guardedStream{Conn: conn, g: g, format: formatOffset, release: func() {}}, nil
}

func (g *guard) PacketCh() <-chan *memberlist.Packet { return g.packets }
func (g *guard) StreamCh() <-chan net.Conn           { return g.streams }

func (g *guard) Shutdown() (err error) {
	g.closing.Do(func() {
		err = g.Transport.Shutdown() // first, because it may be delivering
		close(g.closed)
		g.relays.Wait()
	})
	return err
}

// guardedStream is used by one goroutine.
type guardedStream struct {
	net.Conn
	g         *guard
	format    int // position of the format byte
	encrypted bool
	read      int
	borrowed  int // of sharedStreamBytes
	release   func()
}

func (s *guardedStream) Read(p []byte) (int, error) {
	const encryptedStream = 10 // memberlist's message type
	n, err := s.Conn.Read(p)
	if at := s.format - formatOffset - s.read; 0 <= at && at < n {
		s.encrypted = p[at] == encryptedStream
	}
	if at := s.format - s.read; s.encrypted && 0 <= at && at < n && p[at] == paddedFormat {
		return 0, errPaddedFormat
	}
	s.read += n
	if more := s.read - streamBytes - s.borrowed; more > 0 {
		s.borrowed += more
		if s.g.shared.Add(int64(more)) > sharedStreamBytes {
			return 0, errStreamTooLarge
		}
	}
	return n, err
}

func (s *guardedStream) Close() error {
	s.release()
	s.g.shared.Add(-int64(s.borrowed))
	s.borrowed = 0
	return s.Conn.Close()
}
