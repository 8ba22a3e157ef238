package member

import (
	"context"

	"kai/node/internal/base/ring"
	"kai/node/internal/host/config"
)

// wireNearest adds the task that nearest reads need, unless no setting can turn them on.
func (m *Member) wireNearest(d *DataPath) {
	if m.cfg.Reads == config.ReadsNearest || m.o.ClientSecurity.Users != nil {
		d.add("nearest reads", func(ctx context.Context) error {
			d.Coordinator.KeepInTouch(ctx, m.readsNearest, m.membership.View)
			return nil
		})
	}
}

// readsNearest reports whether any client may use nearest reads.
func (m *Member) readsNearest() bool {
	users := m.o.ClientSecurity.Users
	return m.cfg.Reads == config.ReadsNearest || users != nil && users().ReadsNearest()
}

// nearestReaders is keyspace.Options.NearestReaders. It assumes that all nodes have this node's settings and users.
func (m *Member) nearestReaders() (live []ring.NodeID) {
	if !m.readsNearest() {
		return nil
	}
	for _, n := range m.membership.View().Nodes {
		if n.Alive {
			live = append(live, n.ID)
		}
	}
	return live
}
