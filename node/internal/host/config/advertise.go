package config

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
)

// ErrNoAdvertise means that a node listens on all interfaces and none of them has a private address.
var ErrNoAdvertise = errors.New("KAI_ADVERTISE is empty, the node listens on all interfaces, and none has a " +
	"private address; set KAI_ADVERTISE to the host at which other nodes reach this node")

// deriveAdvertise takes the host of the peer or gossip listener, if one names an interface.
func (c *Config) deriveAdvertise() {
	for _, l := range []ListenAddr{c.PeerListen, c.GossipListen} {
		if c.Advertise == "" && isSpecific(l.IP()) {
			c.Advertise, c.advertiseResolved = l.IP().String(), true
		}
	}
}

// shared is the RFC 6598 address space, which some cloud subnets and pod networks use like a private range.
var shared = netip.MustParsePrefix("100.64.0.0/10")

// ResolveAdvertise sets an empty Advertise to the first private interface address, preferring IPv4. The bridge of a
// container runtime has the same address on every machine, so it ranks below all other private addresses and below the
// address of the default route. ResolveAdvertise calls interfaces only when needed, because a service under systemd's
// RestrictAddressFamilies cannot list them.
func (c Config) ResolveAdvertise(interfaces func() ([]netip.Addr, error)) (Config, error) {
	return c.resolveAdvertise(interfaces, readNetwork)
}

func (c Config) resolveAdvertise(interfaces func() ([]netip.Addr, error), read func() network) (Config, error) {
	if c.Advertise != "" {
		return c, nil
	}
	addrs, err := interfaces()
	if err != nil {
		return c, fmt.Errorf("KAI_ADVERTISE is empty and cannot be derived: %w; "+
			"set it to the host at which other nodes reach this node", err)
	}
	v4Only := c.PeerListen.IP().Is4() || c.GossipListen.IP().Is4()
	var private []netip.Addr
	for _, wantV4 := range []bool{true, false} {
		for _, ip := range addrs {
			ip = ip.Unmap()
			if ip.Is4() == wantV4 && (ip.IsPrivate() || shared.Contains(ip)) && (ip.Is4() || !v4Only) {
				private = append(private, ip)
			}
		}
	}
	if len(private) == 0 {
		return c, ErrNoAdvertise
	}
	c.Advertise, c.advertiseResolved = read().choose(private).String(), true
	return c, nil
}

// InterfaceAddrs are the addresses of this machine's interfaces that are up, in their order.
func InterfaceAddrs() ([]netip.Addr, error) {
	interfaces, err := net.Interfaces()
	if err != nil {
		return nil, fmt.Errorf("list network interfaces: %w", err)
	}
	var all []netip.Addr
	for _, i := range interfaces {
		if i.Flags&net.FlagUp == 0 {
			continue
		}
		all = append(all, addrsOf(i)...)
	}
	return all, nil
}

func addrsOf(i net.Interface) (all []netip.Addr) {
	addrs, _ := i.Addrs() // it may have gone away since it was listed
	for _, a := range addrs {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			all = append(all, p.Addr())
		}
	}
	return all
}

// PeerAddr returns the advertised host:port of the peer listener.
func (c Config) PeerAddr() string { return c.advertised(c.PeerListen) }

// GossipAddr returns the advertised host:port of the gossip listener.
func (c Config) GossipAddr() string { return c.advertised(c.GossipListen) }

// AdminAddr returns the advertised host:port of the admin listener. A loopback listener is advertised as such, and so
// is that of a lone node which only its own machine can administer.
func (c Config) AdminAddr() string {
	alone := c.PeerListen.IP().IsLoopback() && c.advertiseResolved
	if c.AdminListen.IP().IsLoopback() || alone && !c.acceptsTokens() {
		return c.AdminListen.Dial()
	}
	return c.advertised(c.AdminListen)
}

// ClientAddr returns the host:port of the client listener. The host is empty if the node listens on all interfaces, or
// on the one that it advertises. The port is 0 if it has only a Unix socket.
func (c Config) ClientAddr() string {
	if ip := c.Listen.IP(); c.Listen.socketOnly() || ip.IsUnspecified() || ip.String() == c.Advertise {
		return ":" + strconv.Itoa(int(c.Listen.Port()))
	}
	return TCPAddr(c.Listen)
}

func (c Config) advertised(l ListenAddr) string {
	return net.JoinHostPort(c.Advertise, strconv.Itoa(int(l.Port())))
}
