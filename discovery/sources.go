package discovery

import (
	"context"
	"errors"
	"strings"
)

// finderFunc adapts a function to Finder.
type finderFunc func(context.Context) ([]Peer, error)

func (f finderFunc) Peers(ctx context.Context) ([]Peer, error) { return f(ctx) }

// parseStatic returns a finder for a fixed list of hosts.
func parseStatic(list string, l lookup) (Finder, error) {
	targets, err := parseTargets(list)
	if err != nil {
		return nil, err
	}
	if len(targets) == 0 {
		return nil, errors.New("lists no address; use static:host:port,host:port")
	}
	return l.finder(targets...), nil
}

// parseDNS returns a finder for the targets of an SRV name, or for the A and AAAA records of another name, such as a
// headless service.
func parseDNS(rest string, l lookup) (Finder, error) {
	rest = strings.Trim(rest, quotes+",")
	if strings.HasPrefix(rest, "_") {
		if strings.Contains(rest, ":") {
			return nil, errors.New("SRV records include the port; use dns:_service._tcp.name without one")
		}
		return finderFunc(func(ctx context.Context) ([]Peer, error) { return l.service(ctx, rest) }), nil
	}
	host, port, err := hostPort(rest)
	if err != nil {
		return nil, err
	}
	return l.finder(target{host, port}), nil
}
