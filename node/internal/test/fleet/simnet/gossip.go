package simnet

import (
	"bytes"
	"context"
	"net"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"
)

// Transport is a memberlist.Transport on one port of a host.
type Transport struct {
	streams *listener
	packets chan *memberlist.Packet
}

// Gossip opens the host's transport.
func (h *Host) Gossip(port uint16) *Transport {
	t := &Transport{h.listen(port), make(chan *memberlist.Packet, 256)}
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	h.gossip = t
	return t
}

// WriteTo sends a packet, which may be lost.
func (t *Transport) WriteTo(b []byte, address string) (time.Time, error) {
	to, err := netip.ParseAddrPort(address)
	h, n := t.streams.host, t.streams.host.network
	n.mu.Lock()
	defer n.mu.Unlock()
	way, other := path{h.ip, to.Addr()}, n.hosts[to.Addr()]
	delay, lost := n.transit(way, b)
	if lost || h.closed || other == nil || other.closed || other.gossip == nil || n.cuts[way] > 0 {
		return time.Now(), err
	}
	packets, from := other.gossip.packets, net.UDPAddrFromAddrPort(netip.AddrPortFrom(h.ip, t.streams.port))
	packet := &memberlist.Packet{Buf: bytes.Clone(b), From: from, Timestamp: time.Now().Add(delay)}
	time.AfterFunc(delay, func() {
		select {
		case packets <- packet:
		default:
		}
	})
	return time.Now(), nil
}

// DialTimeout opens a stream.
func (t *Transport) DialTimeout(address string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return t.streams.host.DialContext(ctx, "tcp", address)
}

// FinalAdvertiseAddr returns the transport's own address.
func (t *Transport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return t.streams.host.ip.AsSlice(), int(t.streams.port), nil
}

// PacketCh delivers packets.
func (t *Transport) PacketCh() <-chan *memberlist.Packet { return t.packets }

// StreamCh delivers streams.
func (t *Transport) StreamCh() <-chan net.Conn { return t.streams.backlog }

// Shutdown refuses further streams.
func (t *Transport) Shutdown() error { return t.streams.Close() }
