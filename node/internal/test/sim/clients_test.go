package sim

import (
	"context"
	"net"
	"sync"

	"kai/node/internal/frontend/memcache"
	"kai/node/internal/member"
)

// clientPorts lets a test connect to the members' memcache servers through pipes.
type clientPorts struct{ listeners sync.Map } // *incarnation to *pipeListener

// openClientPorts makes the nodes of cfg run their memcache servers.
func openClientPorts(cfg *Config) *clientPorts {
	ports := &clientPorts{}
	adjust(cfg, func(inc *incarnation, t *member.Task) {
		if t.Name == "clients" {
			t.Run = func(ctx context.Context) error { return inc.Clients.Serve(ctx, ports.of(inc)) }
		}
	})
	adjust(cfg, func(_ *incarnation, o *memcache.Options) { o.AwaitStart = nil }) // no task would release requests
	return ports
}

func (p *clientPorts) of(inc *incarnation) *pipeListener {
	l, _ := p.listeners.LoadOrStore(inc, &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})})
	return l.(*pipeListener)
}

// connect runs use on a connection to inc. The connection breaks when inc crashes.
func (p *clientPorts) connect(inc *incarnation, use func(net.Conn)) {
	near, far := net.Pipe()
	hangUp := func() { _ = near.Close() }
	defer hangUp()
	defer context.AfterFunc(inc.ctx, hangUp)()
	select {
	case p.of(inc).conns <- far:
	case <-inc.died:
	}
	use(near)
}

// pipeListener accepts the connections that are sent to it.
type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (l *pipeListener) Addr() net.Addr { return &net.TCPAddr{} }
func (l *pipeListener) Close() error   { l.once.Do(func() { close(l.closed) }); return nil }

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}
