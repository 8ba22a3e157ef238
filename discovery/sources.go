package discovery

import (
	"context"
	"errors"
	"strings"
)

// static is a list given once.
type static struct {
	targets []target
	lookup  lookup
}

func parseStatic(list string, l lookup) (Finder, error) {
	targets, err := parseTargets(list)
	if err != nil {
		return nil, err
	}
	if len(targets) == 0 {
		return nil, errors.New("lists no address; use static:host:port,host:port")
	}
	return static{targets, l}, nil
}

func (s static) Peers(ctx context.Context) ([]Peer, error) { return s.lookup.all(ctx, s.targets) }

// names is every address of one name (A and AAAA), such as a headless service.
type names struct {
	target target
	lookup lookup
}

func (n names) Peers(ctx context.Context) ([]Peer, error) {
	return n.lookup.host(ctx, n.target.host, n.target.port)
}

// service is every target of one SRV name.
type service struct {
	name   string
	lookup lookup
}

func (s service) Peers(ctx context.Context) ([]Peer, error) { return s.lookup.service(ctx, s.name) }

func parseDNS(rest string, l lookup) (Finder, error) {
	rest = strings.Trim(rest, quotes+",")
	if strings.HasPrefix(rest, "_") {
		if strings.Contains(rest, ":") {
			return nil, errors.New("SRV records include the port; use dns:_service._tcp.name without one")
		}
		return service{rest, l}, nil
	}
	host, port, err := hostPort(rest)
	if err != nil {
		return nil, err
	}
	return names{target{host, port}, l}, nil
}
