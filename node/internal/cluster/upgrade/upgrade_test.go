package upgrade

import (
	"context"
	"log/slog"
	"reflect"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/placement"
)

// node is the gossip and the disk of node "a", in a cluster whose replicas are a, b and c.
type node struct {
	mu        sync.Mutex
	peers     []ring.NodeInfo
	hold      Version
	published Version
	stored    []byte
	changed   chan struct{}
}

func (n *node) Changed() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.changed == nil {
		n.changed = make(chan struct{})
	}
	return n.changed
}

func (n *node) View() *ring.View {
	n.mu.Lock()
	defer n.mu.Unlock()
	return &ring.View{Self: "a", Nodes: n.peers}
}

func (n *node) see(peers ...ring.NodeInfo) {
	n.mu.Lock()
	n.peers = peers
	if n.changed != nil {
		close(n.changed)
		n.changed = nil
	}
	n.mu.Unlock()
	synctest.Sleep(2 * pollInterval)
}

func (n *node) SetClusterVersion(v uint8)   { n.published = Version(v) }
func (n *node) Meta(string) ([]byte, error) { return n.stored, nil }
func (n *node) PutMeta(_ string, value []byte, done interface{ Committed(error) }) {
	n.stored = value
	done.Committed(nil)
}

func (n *node) options(t *testing.T) Options {
	f := ring.Founding{
		Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 4, VNodes: 4,
		Nodes: []ring.Node{{ID: "a"}, {ID: "b"}, {ID: "c"}},
	}
	table, err := placement.New(f, placement.Configurations(f), func(ring.Partition, ring.Configuration) {})
	if err != nil {
		t.Fatal(err)
	}
	return Options{Hold: n.hold, Table: table, Membership: n, Meta: n, Logger: slog.New(slog.DiscardHandler)}
}

func (n *node) watch(t *testing.T) (*Tracker, func(context.Context) error) {
	g := new(Tracker)
	run, err := g.Watch(n.options(t))
	if err != nil {
		t.Fatal(err)
	}
	return g, run
}

func first(id ring.NodeID) ring.NodeInfo {
	return ring.NodeInfo{Node: ring.Node{ID: id}, PeerAddr: "host:1", Alive: true}
}
func second(id ring.NodeID) ring.NodeInfo { n := first(id); n.Extended = true; return n }
func current(id ring.NodeID) ring.NodeInfo {
	n := second(id)
	n.MaxClusterVersion = uint8(Latest)
	return n
}
func third(id ring.NodeID) ring.NodeInfo             { n := second(id); n.MaxClusterVersion = uint8(V3); return n }
func later(id ring.NodeID) ring.NodeInfo             { n := current(id); n.MaxClusterVersion++; return n }
func unheard(id ring.NodeID) ring.NodeInfo           { return ring.NodeInfo{Node: ring.Node{ID: id}} }
func down(n ring.NodeInfo) ring.NodeInfo             { n.Alive = false; return n }
func upgraded(n ring.NodeInfo) ring.NodeInfo         { n.Upgraded = true; return n }
func at(v Version, n ring.NodeInfo) ring.NodeInfo    { n.ClusterVersion = uint8(v); return n }
func holds(v Version, n ring.NodeInfo) ring.NodeInfo { n.HoldClusterVersion = uint8(v); return n }
func nodes(n ...ring.NodeInfo) []ring.NodeInfo       { return n }

func TestVersion(t *testing.T) {
	latest := State{Version: Latest}
	waits := func(v Version, ids ...ring.NodeID) State { return State{Version: v, Waiting: ids} }
	held := func(v Version, ids ...ring.NodeID) State { return State{Version: v, Held: ids} }
	b, c := current("b"), current("c")
	for name, test := range map[string]struct {
		hold  Version
		peers []ring.NodeInfo
		want  State
	}{
		"all current":                   {0, nodes(b, c), latest},
		"later builds":                  {0, nodes(later("b"), later("c")), latest},
		"a current replica is down":     {0, nodes(b, down(c)), latest},
		"a replica of release 1":        {0, nodes(second("b"), first("c")), waits(V1, "c")},
		"a replica of release 2":        {0, nodes(b, second("c")), waits(V2, "c")},
		"a replica of release 3":        {0, nodes(b, third("c")), waits(V3, "c")},
		"an old replica is down":        {0, nodes(at(V3, b), down(second("c"))), waits(V2, "c")},
		"an old node holds nothing":     {0, nodes(at(V3, b), c, first("d")), waits(V1, "d")},
		"an old node was replaced":      {0, nodes(b, c, down(first("d"))), latest},
		"a replica is unknown":          {0, nodes(b, unheard("c")), waits(V1, "c")},
		"a replica is not in the view":  {0, nodes(b), waits(V1, "c")},
		"a peer saw the unknown before": {0, nodes(at(Latest, b), unheard("c")), latest},
		"a peer of release 2 saw it":    {0, nodes(upgraded(second("b")), unheard("c")), waits(V2, "b", "c")},
		"only a dead peer saw it":       {0, nodes(down(at(V3, b)), unheard("c")), waits(V1, "c")},
		"this node holds":               {V2, nodes(b, c), held(V2, "a")},
		"a peer holds":                  {0, nodes(b, holds(V1, c)), held(V1, "c")},
		"a replica that is down holds":  {0, nodes(b, down(holds(V2, c))), held(V2, "c")},
		"the lowest hold counts":        {V2, nodes(b, holds(V1, c)), held(V1, "c")},
		"a hold does not lower it":      {V1, nodes(at(Latest, b), c), latest},
		"a hold above this build":       {Latest + 1, nodes(b, c), latest},
	} {
		n := &node{peers: test.peers, hold: test.hold}
		tracker, _ := n.watch(t)
		if got := tracker.State(); !reflect.DeepEqual(got, test.want) || n.published != test.want.Version {
			t.Errorf("%s: %+v, published %d, want %+v", name, got, n.published, test.want)
		}
		if v := test.want.Version; !tracker.Reached(v)() || tracker.Reached(v+1)() {
			t.Errorf("%s: Reached does not end at version %d", name, v)
		}
	}
}

func TestVersionSurvivesARestartAndFallsOnlyForAnOldNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &node{}
		tracker, run := n.watch(t)
		go func() { _ = run(t.Context()) }()
		c := current("c")
		for _, step := range []struct {
			c    ring.NodeInfo
			want Version
		}{
			{first("c"), V1}, {holds(V2, c), V2}, {c, Latest}, {holds(V2, c), Latest}, {second("c"), V2}, {first("c"), V1},
		} {
			n.see(current("b"), step.c)
			restarted, _ := (&node{stored: n.stored}).watch(t)
			if got, after := tracker.State().Version, restarted.State().Version; got != step.want || after != step.want {
				t.Fatalf("with %+v: version %d, after a restart %d, want %d", step.c, got, after, step.want)
			}
		}
	})
}

func TestOpenGateOfReleaseTwoIsVersionTwo(t *testing.T) {
	if tracker, _ := (&node{stored: []byte{1}}).watch(t); tracker.State().Version != V2 {
		t.Errorf("got %+v", tracker.State())
	}
}

func TestMeetWaitsOnlyForUnknownReleases(t *testing.T) {
	for name, c := range map[string]struct {
		node         *node
		heardAfter   time.Duration
		least, limit time.Duration
		want         Version
	}{
		"all known":   {&node{peers: nodes(current("b"), current("c"))}, time.Hour, 0, 0, Latest},
		"an old one":  {&node{peers: nodes(current("b"), first("c"))}, time.Hour, 0, 0, V1},
		"a restart":   {&node{stored: []byte{byte(Latest - 1)}}, time.Hour, 0, 0, Latest},
		"late gossip": {&node{peers: nodes(current("b"))}, time.Second, time.Second, 2 * time.Second, Latest},
		"a dead one":  {&node{peers: nodes(current("b"))}, time.Hour, meetLimit, meetLimit, V1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				gossip := time.AfterFunc(c.heardAfter, func() {
					c.node.mu.Lock()
					defer c.node.mu.Unlock()
					c.node.peers = nodes(current("b"), current("c"))
				})
				defer gossip.Stop()
				began := time.Now()
				Meet(t.Context(), c.node.options(t))
				g, _ := c.node.watch(t)
				if took, got := time.Since(began), g.State().Version; took < c.least || took > c.limit || got != c.want {
					t.Errorf("version %d after %v, want %d after %v to %v", got, took, c.want, c.least, c.limit)
				}
			})
		})
	}
}
