package membership

import (
	"context"
	"fmt"
	"log"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"

	"kai/node/internal/base/ring"
)

// gossipConfig is memberlist's configuration, measured for this use (docs/deployment.md): a crash
// is seen by three nodes in 2 s and by fifty in 4 s, at about 100 B/s a node when idle.
func (m *Membership) gossipConfig() *memberlist.Config {
	o := &m.options
	c := o.wireConfig()
	c.Name = string(o.Self.ID) // not an address: a node may come back elsewhere
	c.Transport = o.Transport
	if o.Sockets != nil {
		c.Transport = newSocketTransport(o.Sockets, m.log)
	}
	if c.Transport == nil {
		bind, _ := bindAddr(o.Bind) // checked by New
		c.BindAddr, c.BindPort = bind.Addr().String(), int(bind.Port())
		c.AdvertisePort = c.BindPort
	}
	if a, err := netip.ParseAddrPort(o.Advertise); err == nil {
		c.AdvertiseAddr, c.AdvertisePort = a.Addr().String(), int(a.Port())
	}
	c.ProbeInterval, c.ProbeTimeout = 500*time.Millisecond, 200*time.Millisecond
	c.SuspicionMult = 3
	c.GossipInterval = 100 * time.Millisecond
	c.PushPullInterval = 15 * time.Second
	c.TCPTimeout = o.Timing.Stream
	// A dead node's id may be taken over from a new address at once: ids are random, and boot
	// counts tell processes apart.
	c.DeadNodeReclaimTime = time.Nanosecond
	c.Logger = log.New(m.newGossipLog(), "", 0)
	d := delegate{m}
	c.Delegate, c.Alive, c.Events, c.Conflict = d, d, d, d
	return c
}

// wireConfig holds the settings on which nodes must agree to understand each other.
func (o *Options) wireConfig() *memberlist.Config {
	c := memberlist.DefaultLANConfig()
	c.Label = "kai/1/" + o.Cluster
	if len(o.Keys) > 0 {
		c.Keyring, _ = memberlist.NewKeyring(o.Keys, o.Keys[0]) // New reports a bad key
		c.GossipVerifyIncoming, c.GossipVerifyOutgoing = !o.AcceptPlaintext, !o.SendPlaintext
	}
	// With compression, 300 nodes on two cores never converged; without, in 22 s.
	c.EnableCompression = false
	return c
}

// post sends a message later; it may be lost.
func (m *Membership) post(to memberlist.Node, msg message) {
	m.later(func() { m.send(to, msg) })
}

func (m *Membership) send(to memberlist.Node, msg message) {
	if err := m.list.SendReliable(&to, encodeMessage(msg)); err != nil {
		m.log.Debug("message not sent", "kind", msg.Kind, "peer", to.Name, "error", err)
	}
}

// later runs f on a sender; when all are busy and the queue is full it is dropped.
func (m *Membership) later(f func()) {
	select {
	case m.outbox <- f:
	default:
		m.stats.dropped.Add(1)
	}
}

func (m *Membership) sendAll(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case f := <-m.outbox:
			f()
		}
	}
}

// complain records why a node is refused, and logs that at most once in sayEvery for each node.
func (m *Membership) complain(id ring.NodeID, addr string, err error) {
	m.refusal.Store(&trouble{fmt.Sprintf("node %s at %s is refused: %v", id, addr, err), time.Now()})
	if m.throttle.Allow(string(id)+addr, sayEvery) {
		m.log.Error("node refused", "peer", id, "addr", addr, "error", err)
	}
}
