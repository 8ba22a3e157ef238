package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"kai/discovery"
	"kai/node/internal/host/config"
)

// advertiseInterval is how often a name in KAI_ADVERTISE is resolved again.
const advertiseInterval = 5 * time.Second

// errAddressChanged means that the node gossips an address that KAI_ADVERTISE no longer has. memberlist cannot change
// its address, so the node must start again.
var errAddressChanged = errors.New("the address of KAI_ADVERTISE has changed")

// restartError asks the caller of Run to call it again, as ErrSuperseded does.
type restartError struct{ error }

func (restartError) Unwrap() error { return ErrSuperseded }

// advertisedName is a name in KAI_ADVERTISE, and the address that it had when the node started.
type advertisedName struct {
	name   string
	addr   netip.Addr
	lookup func(ctx context.Context, network, host string) ([]netip.Addr, error)
	// listensOn reports whether the gossip listener has that address.
	listensOn func(netip.Addr) bool
	// stopping reports whether the node has begun to stop.
	stopping func() bool
}

// watchAdvertised returns the task that follows KAI_ADVERTISE, or nil if that is an IP address. stop is the context
// whose end stops the node.
func (n *node) watchAdvertised(stop context.Context) func(context.Context) error {
	if _, err := netip.ParseAddr(n.cfg.Advertise); err == nil {
		return nil
	}
	stopping := func() bool {
		select {
		case <-n.cloud.Noticed():
			return true
		default:
			return stop.Err() != nil
		}
	}
	return advertisedName{n.cfg.Advertise, n.gossipIP, net.DefaultResolver.LookupNetIP, n.gossipsOn, stopping}.watch
}

func (n *node) gossipsOn(addr netip.Addr) bool {
	if bound := n.cfg.GossipListen.IP(); bound.IsValid() && !bound.IsUnspecified() {
		return addr == bound
	}
	own, _ := config.InterfaceAddrs() // without them, the name decides
	return !addr.IsLoopback() && slices.Contains(own, addr)
}

// watch returns errAddressChanged once the name has other addresses only, or nil when ctx ends.
func (a advertisedName) watch(ctx context.Context) error {
	// A lookup of both families succeeds if either does, and could lack the address for that reason alone.
	network := "ip6"
	if a.addr.Is4() {
		network = "ip4"
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(advertiseInterval):
		}
		bounded, cancel := context.WithTimeout(ctx, discovery.LookupTimeout)
		found, err := a.lookup(bounded, network, a.name)
		cancel()
		switch {
		case err != nil || slices.ContainsFunc(found, func(f netip.Addr) bool { return f.Unmap() == a.addr }):
		case a.listensOn(a.addr): // the address works, so it is the name that is stale
		case a.stopping(): // an error would end the drain
		default:
			return fmt.Errorf("%w: %s resolves to %v, not to %s", errAddressChanged, a.name, found, a.addr)
		}
	}
}
