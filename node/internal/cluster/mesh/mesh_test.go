package mesh

import (
	"log/slog"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/replication/pace"
	"kai/node/internal/replication/quorum"
	"kai/node/internal/replication/replica"
	"kai/node/internal/wire/peer"
)

// attached returns the mesh of node "self" in a cluster whose partitions are on "other" and "self".
func attached(t testing.TB) (*Mesh, *quorum.Coordinator) {
	f := ring.Founding{
		Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 64, VNodes: 16,
		Nodes: []ring.Node{{ID: "other"}, {ID: "self"}},
	}
	m := New()
	table, err := placement.New(f, placement.Configurations(f), m.Adopted)
	if err != nil {
		t.Fatal(err)
	}
	c := quorum.New(quorum.Options{Wall: time.Now, Timeout: time.Second, Pace: new(pace.Table)})
	m.Attach(Local{Self: "self", Quorum: f.Quorum, Table: table, Replica: new(replica.Replica), Router: c})
	return m, c
}

// see gives m a view with one other node. Links are created but never dialed.
func see(m *Mesh, id ring.NodeID, addr string, alive bool) {
	view := &ring.View{Self: "self", Nodes: []ring.NodeInfo{{Node: ring.Node{ID: id}, PeerAddr: addr, Alive: alive}}}
	m.follow(view, func(info ring.NodeInfo) link {
		o := peer.ClientOptions{Addr: info.PeerAddr, Node: info.ID, Logger: slog.New(slog.DiscardHandler)}
		return link{peer.NewClient(o), func() {}}
	})
}

func TestAttachInstallsRoutes(t *testing.T) {
	if _, c := attached(t); c.Routes().Len() != 64 {
		t.Errorf("%d routes, want 64", c.Routes().Len())
	}
}

// Gossip never forgets an initial member, but once it is dead and replaced it must not count as a link that is down.
func TestNoLinkToTheReplaced(t *testing.T) {
	m, _ := attached(t)
	for _, alive := range []bool{true, false, false, true} {
		if see(m, "replaced", "a:1", alive); (m.Len() == 1) != alive {
			t.Errorf("alive %t: %d links", alive, m.Len())
		}
	}
}

func TestLinkFollowsADeadReplica(t *testing.T) {
	m, _ := attached(t)
	for _, addr := range []string{"a:1", "b:1"} {
		see(m, "other", addr, false)
		if links := m.Links(); len(links) != 1 || links[0].Addr() != addr {
			t.Errorf("no link to %s", addr)
		}
	}
}

func BenchmarkFlush(b *testing.B) {
	m, _ := attached(b)
	see(m, "other", "a:1", true)
	b.ReportAllocs()
	for b.Loop() {
		m.Flush()
	}
}
