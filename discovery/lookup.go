package discovery

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// lookup turns names into addresses in bounded time.
type lookup struct {
	resolver Resolver
	timeout  time.Duration
}

// host returns all addresses of a name; an address stands for itself.
func (l lookup) host(ctx context.Context, host string, port uint16) ([]Peer, error) {
	if a, err := netip.ParseAddr(host); err == nil {
		return []Peer{{Addr: netip.AddrPortFrom(a.Unmap(), port).String()}}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, l.timeout)
	defer cancel()
	found, err := l.resolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, fmt.Errorf("discovery: look up %s: %w", host, err)
	}
	peers := make([]Peer, len(found))
	for i, a := range found {
		peers[i].Addr = netip.AddrPortFrom(a.Unmap(), port).String()
	}
	return peers, nil
}

// service returns the addresses of all targets of an SRV name.
func (l lookup) service(ctx context.Context, name string) ([]Peer, error) {
	bounded, cancel := context.WithTimeout(ctx, l.timeout)
	defer cancel()
	_, targets, err := l.resolver.LookupSRV(bounded, "", "", name)
	if err != nil {
		return nil, fmt.Errorf("discovery: look up SRV %s: %w", name, err)
	}
	hosts := make([]target, len(targets))
	for i, t := range targets {
		hosts[i] = target{strings.TrimSuffix(t.Target, "."), t.Port}
	}
	return l.all(ctx, hosts)
}

type target struct {
	host string
	port uint16
}

// lookupsAtOnce bounds the look-ups of one finder.
const lookupsAtOnce = 8

// all looks targets up together, so that a name that hangs costs one timeout, not one for each.
func (l lookup) all(ctx context.Context, targets []target) ([]Peer, error) {
	found, errs := make([][]Peer, len(targets)), make([]error, len(targets))
	var lookups errgroup.Group
	lookups.SetLimit(lookupsAtOnce)
	for i, t := range targets {
		lookups.Go(func() error {
			found[i], errs[i] = l.host(ctx, t.host, t.port)
			return nil
		})
	}
	_ = lookups.Wait() // every error is in errs
	return slices.Concat(found...), errors.Join(errs...)
}

// finder returns a finder that looks targets up on each call.
func (l lookup) finder(targets ...target) Finder {
	return finderFunc(func(ctx context.Context) ([]Peer, error) { return l.all(ctx, targets) })
}
