package mesh

import (
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/replication/quorum"
	"kai/node/internal/wire/message"
)

// Router holds the routes that requests use. *quorum.Coordinator implements it.
type Router interface {
	Routes() *quorum.Routes
	SetRoutes(*quorum.Routes)
}

// Local is the part of the node that exists once the cluster is bootstrapped.
type Local struct {
	Self    ring.NodeID
	Quorum  ring.Quorum
	Table   cluster.Table
	Replica quorum.Local
	Router  Router
}

// Attach installs the first routes and keeps them current. Call it before admitting requests or reporting readiness:
// a coordinator without routes refuses every key, yet counts no partition as unreachable.
func (m *Mesh) Attach(local Local) {
	m.routing.Lock()
	defer m.routing.Unlock()
	m.local.Store(&local)
	m.installRoutes(&local)
}

// reroute recomputes all routes. The lock keeps routes computed before a link existed from replacing newer ones.
func (m *Mesh) reroute() {
	m.routing.Lock()
	defer m.routing.Unlock()
	if local := m.local.Load(); local != nil {
		m.installRoutes(local)
	}
}

func (m *Mesh) installRoutes(l *Local) {
	l.Router.SetRoutes(quorum.NewRoutes(cluster.Configurations(l.Table), l.Quorum, l.Self, l.Replica, m.linkTo))
}

// Adopted updates the route of one partition. The table's writer calls it, so c is the newest configuration of p.
func (m *Mesh) Adopted(p ring.Partition, c ring.Configuration) {
	m.routing.Lock()
	defer m.routing.Unlock()
	if local := m.local.Load(); local != nil { // otherwise Attach finds c in the table
		local.Router.SetRoutes(local.Router.Routes().With(p, c, m.linkTo))
	}
}

// Peer implements cluster.Peers. Calls to a node that gossip does not know fail as unreachable.
func (m *Mesh) Peer(id ring.NodeID) quorum.Replica {
	if local := m.local.Load(); local != nil && id == local.Self {
		return local.Replica
	}
	return m.linkTo(id)
}

func (m *Mesh) linkTo(id ring.NodeID) quorum.Link {
	if l, ok := (*m.links.Load())[id]; ok {
		return l.Client
	}
	if l, ok := m.fixed[id]; ok {
		return l
	}
	return unknownNode{}
}

// unknownNode stands in for a node without a known address.
type unknownNode struct{}

func (unknownNode) Send(call *message.Call) {
	call.Reply = message.Reply{Status: message.Unreachable}
	call.Completion.Done(call)
}

func (unknownNode) Backlog() time.Duration { return 0 }
func (unknownNode) Hedged()                {}
func (unknownNode) Flush()                 {}
func (unknownNode) Healthy() bool          { return false }
