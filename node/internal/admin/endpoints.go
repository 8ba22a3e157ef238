package admin

import (
	"cmp"
	"net"
	"sync"
	"time"

	"kai/node/memcache"
	"kai/node/ring"
)

// Endpoints tells clients which nodes to use. It is safe for concurrent use.
type Endpoints struct {
	// View is the membership's method of that name.
	View func() *ring.View
	// Port is this node's client port, which stands in for that of a node whose release does not gossip one.
	Port string

	mu      sync.Mutex
	serial  uint64
	version uint64
}

// List returns the live nodes that have joined and are not draining, or this node if there is none.
//
// Clients take a list only if its version is higher than that of the last one, which may have come from another node.
// The version is therefore the time, in Unix seconds, at which this node first answered from its current view.
func (e *Endpoints) List() (version uint64, nodes []memcache.Endpoint) {
	e.mu.Lock()
	defer e.mu.Unlock()
	view := e.View()
	if e.version == 0 || view.Serial != e.serial {
		e.serial, e.version = view.Serial, max(e.version+1, uint64(time.Now().Unix()))
	}
	for _, n := range view.Nodes {
		if n.Alive && n.Slot >= 0 && !n.Draining {
			nodes = append(nodes, e.endpoint(n))
		}
	}
	if self, ok := view.Find(view.Self); ok && len(nodes) == 0 {
		nodes = append(nodes, e.endpoint(self))
	}
	return e.version, nodes
}

func (e *Endpoints) endpoint(n ring.NodeInfo) memcache.Endpoint {
	// Malformed addresses leave their parts empty.
	host, port, _ := net.SplitHostPort(n.ClientAddr)
	name, _, _ := net.SplitHostPort(n.PeerAddr)
	ip, _, _ := net.SplitHostPort(n.GossipAddr)
	return memcache.Endpoint{Host: cmp.Or(host, name), IP: cmp.Or(host, ip), Port: cmp.Or(port, e.Port)}
}
