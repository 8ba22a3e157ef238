package upgrade

import (
	"context"
	"log/slog"
	"reflect"
	"sync"
	"testing"
	"testing/synctest"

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
	return Options{
		Supports: next, Hold: n.hold, Table: table, Membership: n, Meta: n, Logger: slog.New(slog.DiscardHandler),
	}
}

func (n *node) watch(t *testing.T) (*Tracker, func(context.Context) error) {
	g := new(Tracker)
	run, err := g.Watch(n.options(t))
	if err != nil {
		t.Fatal(err)
	}
	return g, run
}

// The tests run a build that is two formats ahead of the oldest version.
const (
	between = Oldest + 1
	next    = Oldest + 2
)

func build(v Version, id ring.NodeID) ring.NodeInfo {
	return ring.NodeInfo{Node: ring.Node{ID: id}, PeerAddr: "host:1", Alive: true, MaxClusterVersion: uint8(v)}
}
func unheard(id ring.NodeID) ring.NodeInfo           { return ring.NodeInfo{Node: ring.Node{ID: id}} }
func down(n ring.NodeInfo) ring.NodeInfo             { n.Alive = false; return n }
func at(v Version, n ring.NodeInfo) ring.NodeInfo    { n.ClusterVersion = uint8(v); return n }
func holds(v Version, n ring.NodeInfo) ring.NodeInfo { n.HoldClusterVersion = uint8(v); return n }
func nodes(n ...ring.NodeInfo) []ring.NodeInfo       { return n }

func TestVersion(t *testing.T) {
	latest := State{Version: next}
	waits := func(v Version, ids ...ring.NodeID) State { return State{Version: v, Waiting: ids} }
	held := func(v Version, ids ...ring.NodeID) State { return State{Version: v, Held: ids} }
	b, c := build(next, "b"), build(next, "c")
	for name, test := range map[string]struct {
		hold  Version
		peers []ring.NodeInfo
		want  State
	}{
		"all current":                   {0, nodes(b, c), latest},
		"later builds":                  {0, nodes(build(next+1, "b"), build(next+1, "c")), latest},
		"a current replica is down":     {0, nodes(b, down(c)), latest},
		"the oldest replica counts":     {0, nodes(build(between, "b"), build(Oldest, "c")), waits(Oldest, "c")},
		"an old replica":                {0, nodes(b, build(between, "c")), waits(between, "c")},
		"a replica that is too old":     {0, nodes(b, build(Oldest-1, "c")), waits(Oldest, "c")},
		"an old replica is down":        {0, nodes(at(next, b), down(build(between, "c"))), waits(between, "c")},
		"an old node holds nothing":     {0, nodes(at(next, b), c, build(Oldest, "d")), waits(Oldest, "d")},
		"an old node was replaced":      {0, nodes(b, c, down(build(Oldest, "d"))), latest},
		"a replica is unknown":          {0, nodes(b, unheard("c")), waits(Oldest, "c")},
		"a replica is not in the view":  {0, nodes(b), waits(Oldest, "c")},
		"a peer saw the unknown before": {0, nodes(at(next, b), unheard("c")), latest},
		"only a dead peer saw it":       {0, nodes(down(at(next, b)), unheard("c")), waits(Oldest, "c")},
		"this node holds":               {between, nodes(b, c), held(between, "a")},
		"a peer holds":                  {0, nodes(b, holds(Oldest, c)), held(Oldest, "c")},
		"a peer holds below the oldest": {0, nodes(b, at(1, holds(1, c))), held(Oldest, "c")},
		"a replica that is down holds":  {0, nodes(b, down(holds(between, c))), held(between, "c")},
		"the lowest hold counts":        {between, nodes(b, holds(Oldest, c)), held(Oldest, "c")},
		"a hold does not lower it":      {Oldest, nodes(at(next, b), c), latest},
		"a hold above this build":       {next + 1, nodes(b, c), latest},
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
		c := build(next, "c")
		for _, step := range []struct {
			c    ring.NodeInfo
			want Version
		}{
			{build(Oldest, "c"), Oldest}, {holds(between, c), between}, {c, next}, {holds(between, c), next},
			{build(between, "c"), between}, {build(Oldest, "c"), Oldest},
		} {
			n.see(build(next, "b"), step.c)
			restarted, _ := (&node{stored: n.stored}).watch(t)
			if got, after := tracker.State().Version, restarted.State().Version; got != step.want || after != step.want {
				t.Fatalf("with %+v: version %d, after a restart %d, want %d", step.c, got, after, step.want)
			}
		}
	})
}

// Release 0.7.0 reads the stored version after a downgrade, and must not start below the formats on the disk.
func TestDiskOfALowerVersionRisesToTheOldest(t *testing.T) {
	for _, stored := range [][]byte{nil, {0}, {1}, {4}} {
		synctest.Test(t, func(t *testing.T) {
			n := &node{stored: stored}
			tracker, run := n.watch(t)
			go func() { _ = run(t.Context()) }()
			synctest.Wait()
			if v := tracker.State().Version; v != Oldest || !reflect.DeepEqual(n.stored, []byte{byte(Oldest - 1)}) {
				t.Errorf("from %v: version %d, stored %v", stored, v, n.stored)
			}
		})
	}
}
