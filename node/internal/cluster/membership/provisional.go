package membership

import (
	"context"
	"errors"
	"slices"

	"kai/node/internal/base/ring"
)

// A cluster that resumes a hibernated one is provisional until it has loaded the snapshot and been registered. Its
// nodes have served nothing, so any of them may start again as a new node, and the bucket does not know of it.

// ErrAbandoned means that the node has given up a provisional cluster. Its data directory holds nothing but a copy of
// the snapshot. The node must start again with an empty one, and so with a new id.
var ErrAbandoned = errors.New("the attempt to resume the cluster was abandoned")

// Provisional reports whether the node's cluster may not serve until it is registered and Confirm has returned.
func (m *Membership) Provisional() bool {
	if m.founding.Load() == nil {
		return false
	}
	select {
	case <-m.confirmed:
		return false
	default:
		return true
	}
}

// Confirm durably records that the registry has admitted this node's provisional cluster. Run must be running.
func (m *Membership) Confirm(ctx context.Context) error {
	signal(m.confirms)
	select {
	case <-m.confirmed:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// publishConfirmation must precede the publication of the founding, or Provisional could be true by mistake.
func (m *Membership) publishConfirmation() {
	select {
	case <-m.confirmed:
	default:
		if s := m.genesis.state; s.Founded != nil && !s.Provisional {
			close(m.confirmed)
		}
	}
}

// withoutUnable removes the nodes that cannot take part in a resume. A node whose disk hangs cannot even give up its
// provisional cluster, for which all empty nodes would wait. The registry admits only one cluster in any case.
func (g *genesis) withoutUnable(live []peer) []peer {
	if g.ground == nil || !g.ground.Provisional {
		return live
	}
	return slices.DeleteFunc(live, func(p peer) bool { return p.Unable })
}

// continues reports whether the registry, when it was last read, invited a provisional cluster such as f.
func (g *genesis) continues(f *ring.Founding) bool {
	r := g.ground
	return r != nil && r.Provisional && f.Generation == r.Generation+1 && f.Snapshot == r.Snapshot
}

// news is the message that tells of this node's cluster. RULE: a provisional cluster is not announced as founded. A
// node that joined it would have nothing to load, so it would open its data path and register the cluster.
func (g *genesis) news() message {
	if g.state.Provisional {
		return message{Kind: resuming, Founding: g.state.Founded}
	}
	return message{Kind: founded, Founding: g.state.Founded}
}

// beginProvisional makes f, for which all its nodes have voted, this node's provisional cluster.
func (g *genesis) beginProvisional(f *ring.Founding) ([]outgoing, error) {
	if err := g.save(FoundingState{Founded: f, Provisional: true}); err != nil {
		return nil, err
	}
	g.log.Info("resuming the hibernated cluster; it is registered once its snapshot is loaded",
		"cluster_id", f.ClusterID, "nodes", len(f.Nodes), "snapshot", f.Snapshot)
	if f.Nodes[0].ID != g.self.ID {
		return nil, nil
	}
	return g.announce(f, g.news()), nil
}

func (g *genesis) onResuming(m message) ([]outgoing, error) {
	if v := g.state.Vote; v != nil && g.state.Provisional && equalFounding(&v.Founding, m.Founding) {
		return g.beginProvisional(m.Founding)
	}
	return nil, nil
}

func (g *genesis) confirm() ([]outgoing, error) {
	f := g.state.Founded
	if f == nil || !g.state.Provisional {
		return nil, nil
	}
	if err := g.save(FoundingState{Founded: f}); err != nil {
		return nil, err
	}
	g.log.Info("cluster bootstrapped", "cluster_id", f.ClusterID, "nodes", len(f.Nodes),
		"settings", g.settings.String())
	return g.announce(f, g.news()), nil
}
