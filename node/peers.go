package node

import (
	"kai/node/internal/data/topology"
	"kai/node/internal/host/config"
	"kai/node/internal/lifecycle/drain"
	"kai/node/internal/security/trust"
	"kai/node/message"
	"kai/node/peer"
	"kai/node/quorum"
	"kai/node/ring"
)

// peerHandler dispatches messages from other nodes to the components.
type peerHandler struct{ n *node }

// Send implements peer.Handler.
func (h peerHandler) Send(call *message.Call) {
	switch d := h.n.data.Load(); {
	case call.Kind == message.Query:
		h.n.queries.Serve(call)
	case d == nil:
		call.Reply.Status = message.NotVoting
		call.Completion.Done(call)
	case call.Kind == message.Mutate, call.Kind == message.Flush, call.Kind == message.FlushState:
		h.n.keys.Send(call)
	case call.Kind == message.Hints:
		d.repairer.Pull(call)
	case call.Kind == message.Changes:
		d.continuous.Serve(call)
	case drain.IsSurvey(call):
		h.n.drain.Answer(call)
	case topology.Serves(call.Kind):
		d.topology.Serve(call)
	default:
		d.replica.Send(call)
	}
}

// loadTrust prepares the credentials of the peer and gossip ports.
func (n *node) loadTrust() (err error) {
	if n.trust, err = trust.Load(n.cfg); err != nil {
		return err
	}
	n.files.Add(n.trust.Files...)
	if mode := n.cfg.ClusterTLSMode; mode.Migrating() {
		n.log.Warn("this node still accepts peers without a credential; once all nodes run in this mode, "+
			"continue with the next KAI_CLUSTER_TLS_MODE (accept, send, require)", "mode", mode.String())
	}
	return nil
}

func (n *node) newPeerClient(info ring.NodeInfo) *peer.Client {
	return peer.NewClient(peer.ClientOptions{
		Addr: info.PeerAddr, Node: info.ID, Identity: n.peerIdentity, Admit: n.admitPeer, Logger: n.log,
		BatchBegin: n.peers.Hold, BatchEnd: n.endBatch, Up: n.peerUp,
		MaxValue: config.ValueLimit, DefaultTimeout: n.cfg.RequestTimeout,
		BulkBytes: quorum.BulkBytes, MaxQueueBytes: int(n.budget.LinkQueue), TLS: n.trust.Dial,
	})
}

func (n *node) peerIdentity() peer.Identity {
	id := peer.Identity{Node: n.id.Node, Boot: n.membership.Boot(), Process: n.id.Process, Cluster: n.cfg.Cluster}
	if f, ok := n.membership.Founded(); ok {
		id.ClusterID = f.ClusterID
	}
	return id
}

// admitPeer refuses links to and from a rolled-back or copied node. Gossip stops it too, but requests are faster.
func (n *node) admitPeer(id peer.Identity) error {
	return n.membership.Admit(id.Node, id.Boot, id.Process)
}

// peerUp is called when a link comes up. Either side may have missed writes.
func (n *node) peerUp() {
	if d := n.data.Load(); d != nil {
		d.hints.Wake()
		d.repairer.Wake()
	}
	n.drain.PeerUp()
}

// endBatch sends the replies and requests buffered since peers.Hold.
func (n *node) endBatch() {
	n.peers.Release() // first: flushing a link may yield to goroutines whose replies would be held
	n.mesh.Flush()
}
