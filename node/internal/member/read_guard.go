package member

import (
	"context"
	"errors"
	"net"
	"syscall"

	"kai/node/internal/base/ring"
	"kai/node/internal/frontend/readguard"
	"kai/node/internal/replication/replicas"
)

func (m *Member) newReadGuard() *readguard.Guard {
	return readguard.New(tuned(m, readguard.Options{
		Queries: m.Queries, WriteQuorum: replicas.Write.Size(m.cfg.Quorum, m.cfg.Quorum.N), Silent: m.silent,
		Linked: func(id ring.NodeID) bool { return m.Mesh.Peer(id).Healthy() },
		Peers: func() (ids []ring.NodeID) {
			for _, link := range m.Mesh.Links() {
				ids = append(ids, link.Node())
			}
			return ids
		},
	}))
}

// silent implements readguard.Options.Silent. The machine of a paused process accepts a connection, and that of a dead
// one refuses it.
func (m *Member) silent(ctx context.Context, id ring.NodeID) bool {
	info, known := m.membership.View().Find(id)
	if !known || info.Left {
		return false
	}
	dialer := m.o.Links.Dialer
	if dialer == nil {
		dialer = new(net.Dialer)
	}
	conn, err := dialer.DialContext(ctx, "tcp", info.PeerAddr)
	if err != nil {
		return !errors.Is(err, syscall.ECONNREFUSED)
	}
	_ = conn.Close() // nothing was sent
	return false
}
