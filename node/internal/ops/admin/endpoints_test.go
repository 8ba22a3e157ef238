package admin

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/query"
	"kai/node/internal/replication/quorum"
	"kai/node/internal/wire/message"
)

// listingNode is a node's Endpoints, and the link on which other nodes query it.
type listingNode struct {
	endpoints *Endpoints
	queries   *query.Service
	view      ring.View
	cutOff    bool
}

func (n *listingNode) Send(call *message.Call) {
	if n.cutOff {
		call.Reply.Status = message.TimedOut
		call.Completion.Done(call)
		return
	}
	n.queries.Serve(call)
}
func (*listingNode) Flush()        {}
func (*listingNode) Healthy() bool { return true }

// see gives the node a new view, in which the node with that index is dead; -1 means none.
func (n *listingNode) see(dead int) {
	n.view.Serial++
	n.view.Nodes = nil
	for i := range 3 {
		addr := fmt.Sprintf("10.0.0.%d:1", i)
		n.view.Nodes = append(n.view.Nodes, ring.NodeInfo{
			Node: ring.Node{ID: ring.NodeID(fmt.Sprint(i))}, Alive: i != dead, PeerAddr: addr, GossipAddr: addr,
		})
	}
}

func listingNodes() (nodes []*listingNode) {
	for i := range 3 {
		n := &listingNode{view: ring.View{Self: ring.NodeID(fmt.Sprint(i))}}
		view := func() *ring.View { return &n.view }
		n.queries = query.New(query.Options{Self: n.view.Self, View: view,
			Peers: func(id ring.NodeID) quorum.Replica { return nodes[id[0]-'0'] }})
		n.endpoints = &Endpoints{View: view, Port: "11211"}
		n.endpoints.Share(n.queries)
		n.see(-1)
		nodes = append(nodes, n)
	}
	return nodes
}

// pollInTurn asks each node once, a minute apart, and returns the versions.
func pollInTurn(nodes []*listingNode) (versions [3]uint64) {
	for i := range nodes {
		time.Sleep(time.Minute)
		versions[i], _ = nodes[len(nodes)-1-i].endpoints.List()
	}
	return versions
}

func TestOneListHasOneVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, started := listingNodes(), uint64(time.Now().Unix())
		first := pollInTurn(nodes)
		if v := first[0]; first != [3]uint64{v, v, v} || v < started {
			t.Errorf("the versions are %v; want one, and no less than the time %d", first, started)
		}
		for _, n := range nodes {
			n.see(-1)
		}
		if again := pollInTurn(nodes); again != first {
			t.Errorf("a new view with the same list changed the versions from %v to %v", first, again)
		}
	})
}

func TestEndpointVersionsRiseAndConverge(t *testing.T) {
	for seed := range uint64(50) {
		synctest.Test(t, func(t *testing.T) {
			nodes, random := listingNodes(), rand.New(rand.NewPCG(seed, 0))
			var versions [3]uint64
			var lists [3]string
			highest := map[string]uint64{} // by list
			for range 40 {
				i := random.IntN(len(nodes))
				nodes[i].see(random.IntN(4) - 1)
				nodes[random.IntN(len(nodes))].cutOff = random.IntN(3) == 0
				time.Sleep(time.Duration(random.IntN(2)) * time.Second)
				version, endpoints := nodes[i].endpoints.List()
				list := fmt.Sprint(endpoints)
				if version < versions[i] || version == versions[i] && list != lists[i] {
					t.Fatalf("seed %d: %d %s followed %d %s", seed, version, list, versions[i], lists[i])
				}
				versions[i], lists[i], highest[list] = version, list, max(highest[list], version)
			}
			for _, n := range nodes {
				n.see(-1)
				n.cutOff = false
			}
			pollInTurn(nodes)
			final := pollInTurn(nodes)
			if v := final[0]; final != [3]uint64{v, v, v} {
				t.Errorf("seed %d: the versions stay at %v", seed, final)
			}
			_, endpoints := nodes[0].endpoints.List()
			for list, version := range highest {
				if list != fmt.Sprint(endpoints) && version >= final[0] {
					t.Errorf("seed %d: a client that has %d %s ignores the final version %d", seed, version, list, final[0])
				}
			}
		})
	}
}

func TestNodeWithAHungDiskIsNotListed(t *testing.T) {
	n := listingNodes()[0]
	n.view.Nodes[1].Hung = true
	if _, nodes := n.endpoints.List(); len(nodes) != 2 || nodes[0].IP != "10.0.0.0" || nodes[1].IP != "10.0.0.2" {
		t.Errorf("got %v", nodes)
	}
}
