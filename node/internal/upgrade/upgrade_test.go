package upgrade

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/placement"
	"kai/node/ring"
)

// node is the gossip and the disk of node "a", in a cluster whose replicas are a, b and c.
type node struct {
	mu        sync.Mutex
	peers     []ring.NodeInfo
	published bool
	stored    []byte
}

func (n *node) View() *ring.View {
	n.mu.Lock()
	defer n.mu.Unlock()
	return &ring.View{Self: "a", Nodes: n.peers}
}

func (n *node) see(peers ...ring.NodeInfo) {
	n.mu.Lock()
	n.peers = peers
	n.mu.Unlock()
	time.Sleep(2 * pollInterval)
	synctest.Wait()
}

func (n *node) SetUpgraded(on bool)         { n.published = on }
func (n *node) Meta(string) ([]byte, error) { return n.stored, nil }
func (n *node) PutMeta(_ string, value []byte, done interface{ Committed(error) }) {
	n.stored = value
	done.Committed(nil)
}

func (n *node) watch(t *testing.T) (*Gate, func(context.Context) error) {
	f := ring.Founding{
		Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 4, VNodes: 4,
		Nodes: []ring.Node{{ID: "a"}, {ID: "b"}, {ID: "c"}},
	}
	table, err := placement.New(f, placement.Configurations(f), func(ring.Partition, ring.Configuration) {})
	if err != nil {
		t.Fatal(err)
	}
	g := new(Gate)
	run, err := g.Watch(Options{Table: table, Membership: n, Meta: n, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return g, run
}

func old(id ring.NodeID) ring.NodeInfo {
	return ring.NodeInfo{Node: ring.Node{ID: id}, PeerAddr: "host:1", Alive: true}
}
func current(id ring.NodeID) ring.NodeInfo     { n := old(id); n.Extended = true; return n }
func witness(id ring.NodeID) ring.NodeInfo     { n := current(id); n.Upgraded = true; return n }
func unheard(id ring.NodeID) ring.NodeInfo     { return ring.NodeInfo{Node: ring.Node{ID: id}} }
func down(n ring.NodeInfo) ring.NodeInfo       { n.Alive = false; return n }
func nodes(n ...ring.NodeInfo) []ring.NodeInfo { return n }

func TestGate(t *testing.T) {
	for name, c := range map[string]struct {
		peers []ring.NodeInfo
		want  bool
	}{
		"all current":                   {nodes(current("b"), current("c")), true},
		"a current replica is down":     {nodes(current("b"), down(current("c"))), true},
		"an old replica":                {nodes(current("b"), old("c")), false},
		"an old replica is down":        {nodes(witness("b"), down(old("c"))), false},
		"an old node holds nothing":     {nodes(witness("b"), current("c"), old("d")), false},
		"an old node was replaced":      {nodes(current("b"), current("c"), down(old("d"))), true},
		"a replica is unknown":          {nodes(current("b"), unheard("c")), false},
		"a replica is not in the view":  {nodes(current("b")), false},
		"a peer saw the unknown before": {nodes(witness("b"), unheard("c")), true},
	} {
		n := &node{peers: c.peers}
		if g, _ := n.watch(t); g.Done() != c.want || n.published != c.want {
			t.Errorf("%s: done %t, published %t, want %t", name, g.Done(), n.published, c.want)
		}
	}
}

func TestGateSurvivesARestartAndClosesForAnOldNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &node{}
		g, run := n.watch(t)
		go func() { _ = run(t.Context()) }()
		for _, step := range []struct {
			c    ring.NodeInfo
			want bool
		}{{old("c"), false}, {current("c"), true}, {old("c"), false}} {
			n.see(current("b"), step.c)
			restarted, _ := (&node{stored: n.stored}).watch(t)
			if g.Done() != step.want || restarted.Done() != step.want {
				t.Fatalf("with %+v: done %t, after a restart %t", step.c, g.Done(), restarted.Done())
			}
		}
	})
}
