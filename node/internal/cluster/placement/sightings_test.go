package placement

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
)

// A young planner counts nobody as dead: what a node holds that it has not seen stays its own. But nothing moves to such a node, be it one that holds something,
// or a founder that is long gone.
func TestNothingMovesToTheDead(t *testing.T) {
	now := time.Now()
	s := newSightings(SightingsOptions{Self: "e", ReplaceAfter: time.Minute, Founding: ring.Founding{Partitions: 4, VNodes: 16, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Nodes: []ring.Node{{ID: "a"}, {ID: "b"}, {ID: "gone"}}}})
	s.born = now
	view := &ring.View{Nodes: []ring.NodeInfo{
		{Node: ring.Node{ID: "a"}, Alive: true}, {Node: ring.Node{ID: "b"}, Alive: true, Slot: 1}, {Node: ring.Node{ID: "dead"}, Slot: 4},
		{Node: ring.Node{ID: "e"}, Alive: true, Slot: 5}, {Node: ring.Node{ID: "gone"}, Slot: 2},
	}}
	current := make([]ring.Configuration, 4)
	for p := range current {
		current[p] = ring.Configuration{Epoch: 7, Members: []ring.NodeID{"a", "b", "dead"}}
	}
	current[3].Members = []ring.NodeID{"a", "b", "e"}
	nodes := s.Holders(now, view, current)
	var ids []ring.NodeID
	for _, node := range nodes {
		ids = append(ids, node.ID)
	}
	if !slices.Equal(ids, []ring.NodeID{"a", "b", "dead", "e"}) {
		t.Errorf("holders %v", ids)
	}
	for p, list := range s.towardsLiving(s.Lists(current, nodes), current, nodes, view) {
		for _, id := range list {
			if (id == "dead" || id == "gone") && !slices.Contains(current[p].Members, id) {
				t.Errorf("partition %d moves to %v", p, list)
			}
		}
	}
	// Whatever is planned.
	lists := s.towardsLiving([][]ring.NodeID{{"gone", "b", "dead"}, {"a", "e", "dead"}, {"a", "b", "dead"}, {"a", "dead", "e"}}, current, nodes, view)
	for p, want := range [][]ring.NodeID{current[0].Members, {"a", "e", "dead"}, current[2].Members, current[3].Members} {
		if !slices.Equal(lists[p], want) {
			t.Errorf("partition %d: %v, want %v", p, lists[p], want)
		}
	}
}

// A full node stays where it is. What can only go to it stays, too.
func TestNothingMovesToTheFull(t *testing.T) {
	now := time.Now()
	s := newSightings(SightingsOptions{Self: "a", ReplaceAfter: time.Minute, Founding: ring.Founding{Partitions: 8, VNodes: 16, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Nodes: []ring.Node{{ID: "a"}, {ID: "b"}, {ID: "c"}, {ID: "d"}}}})
	view := &ring.View{Nodes: []ring.NodeInfo{
		{Node: ring.Node{ID: "a"}, Alive: true}, {Node: ring.Node{ID: "b"}, Alive: true, Slot: 1},
		{Node: ring.Node{ID: "c"}, Alive: true, Slot: 2, Full: true}, {Node: ring.Node{ID: "d"}, Alive: true, Slot: 3, Draining: true},
	}}
	current := make([]ring.Configuration, 8)
	for p := range current {
		current[p] = ring.Configuration{Epoch: 7, Members: []ring.NodeID{"a", "b", "d"}}
	}
	current[3].Members = []ring.NodeID{"a", "c", "d"}
	s.note(view, now)
	nodes := s.Holders(now, view, current)
	for p, list := range s.towardsLiving(s.Lists(current, nodes), current, nodes, view) {
		want := current[p].Members
		if p == 3 {
			want = []ring.NodeID{"a", "c", "b"}
		}
		if !sameNodes(list, want) {
			t.Errorf("partition %d: %v, want %v", p, list, want)
		}
	}
	if s.setAble(nodes); !s.Full("c") || s.Full("a") || s.Full("d") || s.Gone("c") || !s.Gone("d") {
		t.Error("who is full, and who is gone?")
	}
}

// A node that leaves is not kept because another one is dead: what would go to that one goes to the living.
func TestTheDeadHoldUpNobodyWhoLeaves(t *testing.T) {
	s := newSightings(SightingsOptions{ReplaceAfter: time.Minute, Founding: ring.Founding{Partitions: 2, VNodes: 16, Quorum: ring.Quorum{N: 3, R: 2, W: 2}}})
	view := &ring.View{}
	for i, id := range []ring.NodeID{"b", "c", "dead", "f", "leaves"} {
		view.Nodes = append(view.Nodes, ring.NodeInfo{Node: ring.Node{ID: id}, Alive: id != "dead", Draining: id == "leaves", Slot: i})
	}
	current := []ring.Configuration{{Epoch: 1, Members: []ring.NodeID{"leaves", "b", "c"}}, {Epoch: 1, Members: []ring.NodeID{"dead", "b", "c"}}}
	lists := s.towardsLiving([][]ring.NodeID{{"dead", "b", "c"}, {"dead", "b", "c"}}, current, s.Holders(time.Now(), view, current), view)
	if !slices.Equal(slices.Sorted(slices.Values(lists[0])), []ring.NodeID{"b", "c", "f"}) || !slices.Equal(lists[1], current[1].Members) {
		t.Errorf("planned %v", lists)
	}
}

// A node that cannot join the cluster, because it is bound to a founding of long ago, say, is in sight for ever. Nobody waits for what it knows. And while plans wait for somebody else,
// nobody is forgotten: who dies then has not been away for long.
func TestWhoIsAskedBeforePlans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		view := &ring.View{Nodes: []ring.NodeInfo{
			{Node: ring.Node{ID: "a"}, Alive: true, ClusterID: "ours"}, {Node: ring.Node{ID: "b"}, Alive: true, Slot: 1, ClusterID: "ours"}, {Node: ring.Node{ID: "dead"}, Slot: 2, ClusterID: "ours"},
			{Node: ring.Node{ID: "joins"}, Alive: true, Slot: -1, ClusterID: "ours"}, {Node: ring.Node{ID: "stuck"}, Alive: true, Slot: -1},
		}}
		s := newSightings(SightingsOptions{Self: "a", ReplaceAfter: time.Minute, Founding: ring.Founding{ClusterID: "ours"}, View: func() *ring.View { return view }})
		s.Look(time.Now())
		time.Sleep(time.Hour)
		if got := s.Alive(); !slices.Equal(got, []ring.NodeID{"a", "b"}) {
			t.Errorf("asked: %v", got)
		}
		if away := time.Since(s.LastSeen("b")); away > 0 {
			t.Errorf("b was seen %s ago", away)
		}
	})
}

// A node that leaves too few others plans that they go on with fewer replicas, if it is to leave all the same. Nobody else plans so: it may be gone.
func TestTooFewStay(t *testing.T) {
	for _, c := range []struct {
		self ring.NodeID
		goes bool
		want []ring.NodeID
	}{{"leaves", true, []ring.NodeID{"a", "b"}}, {"leaves", false, nil}, {"a", false, nil}} {
		view := &ring.View{Nodes: []ring.NodeInfo{{Node: ring.Node{ID: "a"}, Alive: true}, {Node: ring.Node{ID: "b"}, Alive: true, Slot: 1}, {Node: ring.Node{ID: "leaves"}, Alive: true, Slot: 2, Draining: true}}}
		s := newSightings(SightingsOptions{Self: c.self, View: func() *ring.View { return view }, Leaves: func() bool { return c.goes },
			ReplaceAfter: time.Minute, Founding: ring.Founding{Partitions: 1, VNodes: 16, Quorum: ring.Quorum{N: 3, R: 2, W: 2}}})
		members := []ring.NodeID{"a", "leaves", "b"}
		lists := s.Plan([]ring.Configuration{{Epoch: 1, Members: members}})
		if c.want == nil && len(lists) == 1 && slices.Equal(lists[0], members) {
			continue // it stays
		}
		if (len(lists) == 1) != (c.want != nil) || c.want != nil && !slices.Equal(lists[0], c.want) {
			t.Errorf("%+v: planned %v", c, lists)
		}
	}
}

// Who has to leave cannot wait until a node that died a moment ago comes back, or is given up.
func TestWhoLeavesAwaitsNoDead(t *testing.T) {
	view := &ring.View{Nodes: []ring.NodeInfo{{Node: ring.Node{ID: "a"}, Alive: true}, {Node: ring.Node{ID: "b"}, Alive: true, Slot: 1}, {Node: ring.Node{ID: "dead"}, Slot: 2}, {Node: ring.Node{ID: "leaves"}, Alive: true, Slot: 3, Draining: true}}}
	s := newSightings(SightingsOptions{Self: "leaves", View: func() *ring.View { return view }, Leaves: func() bool { return true },
		ReplaceAfter: time.Hour, Founding: ring.Founding{Partitions: 2, VNodes: 16, Quorum: ring.Quorum{N: 3, R: 2, W: 2}}})
	lists := s.Plan([]ring.Configuration{{Epoch: 1, Members: []ring.NodeID{"a", "dead", "leaves"}}, {Epoch: 1, Members: []ring.NodeID{"a", "b", "dead"}}})
	if len(lists) != 2 || !slices.Equal(slices.Sorted(slices.Values(lists[0])), []ring.NodeID{"a", "b"}) || !slices.Equal(lists[1], []ring.NodeID{"a", "b", "dead"}) {
		t.Errorf("planned %v", lists)
	}
}

// With too few nodes a member that is gone keeps its place unless a node can take it.
// What has fewer replicas than there are nodes, as after a recovery, gets more all the same.
func TestTooFewTakeWhatOneHolds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		view := &ring.View{Nodes: []ring.NodeInfo{{Node: ring.Node{ID: "a"}, Alive: true}, {Node: ring.Node{ID: "b"}, Alive: true, Slot: 1}, {Node: ring.Node{ID: "gone"}, Slot: 2}}}
		s := newSightings(SightingsOptions{Self: "a", View: func() *ring.View { return view },
			ReplaceAfter: time.Minute, Founding: ring.Founding{Partitions: 3, VNodes: 16, Quorum: ring.Quorum{N: 3, R: 2, W: 2}}})
		time.Sleep(time.Hour)
		current := []ring.Configuration{{Epoch: 1, Members: []ring.NodeID{"a", "b", "gone"}}, {Epoch: 9, Members: []ring.NodeID{"b"}}, {Epoch: 1, Members: []ring.NodeID{"gone", "b"}}}
		lists := s.Plan(current)
		if len(lists) != 3 || !slices.Equal(lists[0], current[0].Members) || !slices.Equal(lists[1], []ring.NodeID{"b", "a"}) || !slices.Equal(lists[2], []ring.NodeID{"a", "b"}) {
			t.Errorf("planned %v", lists)
		}
	})
}

// Whoever ended while it was handing over is replaced at once, and so it stays when gossip has forgotten it. When it comes back it is not leaving any more.
func TestWhoHasLeftIsNotAwaited(t *testing.T) {
	s := newSightings(SightingsOptions{ReplaceAfter: time.Hour, Founding: ring.Founding{Partitions: 1, VNodes: 16, Quorum: ring.Quorum{N: 3, R: 2, W: 2}}})
	others := []ring.NodeInfo{{Node: ring.Node{ID: "a"}, Alive: true}, {Node: ring.Node{ID: "b"}, Alive: true, Slot: 1}, {Node: ring.Node{ID: "c"}, Alive: true, Slot: 2}}
	leaver := ring.NodeInfo{Node: ring.Node{ID: "leaver"}, Slot: 3}
	current := []ring.Configuration{{Epoch: 1, Members: []ring.NodeID{"a", "b", "leaver"}}}
	for _, c := range []struct {
		name            string
		known           bool
		alive, draining bool
		stays           bool
	}{
		{"alive", true, true, false, true}, {"hands over", true, true, true, false}, {"ended", true, false, true, false}, {"forgotten", false, false, false, false}, {"back", true, true, false, true},
		{"ended without a word", true, false, false, true}, {"forgotten again", false, false, false, true},
	} {
		leaver.Alive, leaver.Draining = c.alive, c.draining
		view := &ring.View{Nodes: slices.Clone(others)}
		if c.known {
			view.Nodes = append(view.Nodes, leaver)
		}
		s.note(view, time.Now())
		nodes := s.Holders(time.Now(), view, current)
		if stays := slices.ContainsFunc(nodes, func(n ring.Weighted) bool { return n.ID == "leaver" }); stays != c.stays {
			t.Errorf("%s: to hold partitions: %v", c.name, stays)
		}
	}
}

// The first node plans, but not while its disk hangs or is full: it might know only where partitions were.
func TestWhoPlans(t *testing.T) {
	a, b, c := ring.NodeInfo{Node: ring.Node{ID: "a"}, Alive: true}, ring.NodeInfo{Node: ring.Node{ID: "b"}, Alive: true, Slot: 1}, ring.NodeInfo{Node: ring.Node{ID: "c"}, Alive: true, Slot: 2}
	for _, x := range []struct {
		full, dead []ring.NodeID
		want       ring.NodeID
	}{{nil, nil, "a"}, {nil, []ring.NodeID{"a"}, "b"}, {[]ring.NodeID{"a"}, nil, "b"}, {[]ring.NodeID{"a"}, []ring.NodeID{"b"}, "c"}, {[]ring.NodeID{"a", "b", "c"}, nil, "a"}} {
		view := &ring.View{Nodes: []ring.NodeInfo{a, b, c}}
		for i := range view.Nodes {
			id := view.Nodes[i].ID
			view.Nodes[i].Full, view.Nodes[i].Alive = slices.Contains(x.full, id), !slices.Contains(x.dead, id)
		}
		for _, info := range view.Nodes {
			if info.Alive && first(view, info.ID) != (info.ID == x.want) {
				t.Errorf("full %v, dead %v: it is wrong whether %s plans", x.full, x.dead, info.ID)
			}
		}
	}
}
