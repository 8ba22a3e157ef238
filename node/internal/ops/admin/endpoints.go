package admin

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"net"
	"sync"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/query"
	"kai/node/internal/frontend/memcache"
)

const (
	endpointsTopic = "endpoints"
	// noPort is the client address of a node that has only a Unix socket.
	noPort = ":0"
	// endpointsTimeout bounds how long a client waits for another node, well below the clients' own timeouts.
	endpointsTimeout = 250 * time.Millisecond
)

// Endpoints tells clients which nodes to use. It is safe for concurrent use.
//
// Clients poll the nodes in turn, take a list only if its version is higher than that of the last one, and report a
// lower version as an error. So the first node of a list chooses its version: the time in Unix seconds, or more if
// another node needs that to exceed its own previous version. A node uses its own clock if the first node does not
// answer or has another list. On each node the version never falls, and rises whenever the list changes.
type Endpoints struct {
	// View is the membership's method of that name.
	View func() *ring.View
	// Port is this node's client port, which stands in for that of a node whose release does not gossip one.
	Port string

	queries *query.Service // nil before Share

	mu   sync.Mutex
	last listVersion
}

// listVersion is the question and the answer of endpointsTopic.
type listVersion struct {
	Digest  string `json:"digest"`
	Version uint64 `json:"version"`
}

// Share makes e agree on versions with other nodes. Call it before List.
func (e *Endpoints) Share(queries *query.Service) {
	e.queries = queries
	query.Handle(queries, endpointsTopic, func(_ context.Context, lowest listVersion) (listVersion, error) {
		e.adopt(listVersion{}) // a new list gets its version from this node's clock
		current, _ := e.adopt(lowest)
		return current, nil
	})
}

// List returns the live nodes that have joined and neither drain nor have a hung disk, or else this node. It omits
// nodes that have only a Unix socket.
func (e *Endpoints) List() (version uint64, nodes []memcache.Endpoint) {
	current, nodes := e.adopt(e.askFirst())
	return current.Version, nodes
}

// askFirst sends the first listed node the lowest version that this node could give its list, and returns the answer.
// It returns the zero value if there is none.
func (e *Endpoints) askFirst() listVersion {
	view := e.View()
	first, _, digest := e.list(view)
	if e.queries == nil || first == view.Self {
		return listVersion{}
	}
	e.mu.Lock()
	lowest := e.last
	e.mu.Unlock()
	if lowest.Digest != digest {
		lowest = listVersion{digest, lowest.Version + 1}
	}
	ctx, cancel := context.WithTimeout(context.Background(), endpointsTimeout)
	defer cancel()
	answer, _ := query.Ask[listVersion](ctx, e.queries, first, endpointsTopic, lowest)
	return answer
}

// adopt returns the current list, whose version is at least that of other if other describes the same list.
func (e *Endpoints) adopt(other listVersion) (listVersion, []memcache.Endpoint) {
	e.mu.Lock()
	defer e.mu.Unlock()
	_, nodes, digest := e.list(e.View())
	changed := digest != e.last.Digest
	if changed {
		e.last = listVersion{digest, e.last.Version + 1}
	}
	if other.Digest == digest {
		e.last.Version = max(e.last.Version, other.Version)
	} else if changed {
		e.last.Version = max(e.last.Version, uint64(time.Now().Unix()))
	}
	return e.last, nodes
}

func (e *Endpoints) list(view *ring.View) (first ring.NodeID, nodes []memcache.Endpoint, digest string) {
	first = view.Self
	for _, n := range view.Nodes {
		if n.Alive && n.Slot >= 0 && !n.Draining && !n.Hung && n.ClientAddr != noPort {
			if len(nodes) == 0 {
				first = n.ID
			}
			nodes = append(nodes, e.endpoint(n))
		}
	}
	if self, ok := view.Find(view.Self); ok && len(nodes) == 0 && self.ClientAddr != noPort {
		nodes = append(nodes, e.endpoint(self))
	}
	return first, nodes, fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, nodes)))
}

func (e *Endpoints) endpoint(n ring.NodeInfo) memcache.Endpoint {
	// Malformed addresses leave their parts empty.
	host, port, _ := net.SplitHostPort(n.ClientAddr)
	name, _, _ := net.SplitHostPort(n.PeerAddr)
	ip, _, _ := net.SplitHostPort(n.GossipAddr)
	return memcache.Endpoint{Host: cmp.Or(host, name), IP: cmp.Or(host, ip), Port: cmp.Or(port, e.Port)}
}
