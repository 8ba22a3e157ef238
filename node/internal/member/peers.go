package member

import (
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/topology"
	"kai/node/internal/host/config"
	"kai/node/internal/replication/quorum"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/internal/wire/peer"
)

// Send passes a request from another node to the component that answers it. It implements peer.Handler.
func (m *Member) Send(call *message.Call) {
	switch d := m.data.Load(); {
	case call.Kind == message.Query:
		m.Queries.Serve(call)
	case d == nil:
		call.Reply.Status = message.NotVoting
		call.Completion.Done(call)
	case call.Kind == message.Mutate, call.Kind == message.FlushState:
		m.Keys.Send(call)
	case call.Kind == message.Vote:
		d.Coordinator.Count(call)
	case call.Kind == message.Hints:
		d.Repairer.Pull(call)
	case call.Kind == message.Changes:
		d.Continuous.Serve(call)
	case field.IsSurvey(&call.Request):
		m.Drain.Answer(call)
	case topology.Serves(call.Kind):
		d.Topology.Serve(call)
	default:
		d.Coordinator.Watch(call)
		d.Replica.Send(call)
	}
}

func (m *Member) newPeerClient(info ring.NodeInfo) *peer.Client {
	return peer.NewClient(tuned(m, peer.ClientOptions{
		Addr: info.PeerAddr, Node: info.ID, Identity: m.peerIdentity, Admit: m.admitPeer, Logger: m.log,
		BatchBegin: m.Peers.Hold, BatchEnd: m.endBatch, Up: m.peerUp,
		MaxValue: config.ValueLimit, DefaultTimeout: m.cfg.RequestTimeout,
		BulkBytes: quorum.BulkBytes, MaxQueueBytes: int(m.o.Budget.LinkQueue),
		TLS: m.o.Links.Trust.Dial, Dialer: m.o.Links.Dialer, Clocks: m.Monotonic,
	}))
}

func (m *Member) peerIdentity() peer.Identity {
	id := peer.Identity{Node: m.self, Boot: m.membership.Boot(), Process: m.o.Identity.Process, Cluster: m.cfg.Cluster}
	if f, ok := m.membership.Founded(); ok {
		id.ClusterID = f.ClusterID
	}
	return id
}

// admitPeer refuses links to and from a rolled-back or copied node. Gossip stops it too, but requests are faster.
func (m *Member) admitPeer(id peer.Identity) error {
	return m.membership.Admit(id.Node, id.Boot, id.Process)
}

// peerUp is called when a link comes up. Either side may have missed writes.
func (m *Member) peerUp() {
	m.o.Identity.NoteAdmitted() // the accepting end has decided first
	m.Time.Wake()
	m.ReadGuard.LinkUp()
	if d := m.data.Load(); d != nil {
		d.Hints.Wake()
		d.Repairer.Wake()
	}
	m.Drain.PeerUp()
}

// endBatch sends the replies and requests buffered since peers.Hold.
func (m *Member) endBatch() {
	m.Peers.Release() // first: flushing a link may yield to goroutines whose replies would be held
	m.Mesh.Flush()
}
