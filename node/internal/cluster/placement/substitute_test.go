package placement

import (
	"slices"
	"testing"

	"kai/node/internal/base/ring"
)

func TestSubstitute(t *testing.T) {
	view, nodes := &ring.View{}, []ring.Weighted{}
	for _, info := range []ring.NodeInfo{
		{Node: ring.Node{ID: "a", Zone: "1"}, Alive: true}, {Node: ring.Node{ID: "b", Zone: "2"}, Alive: true},
		{Node: ring.Node{ID: "c", Zone: "1"}, Alive: true},
		{Node: ring.Node{ID: "full", Zone: "3"}, Alive: true, Full: true},
		{Node: ring.Node{ID: "away", Zone: "3"}},
	} {
		view.Nodes, nodes = append(view.Nodes, info), append(nodes, ring.Weighted{Node: info.Node})
	}
	view.Nodes = append(view.Nodes,
		ring.NodeInfo{Node: ring.Node{ID: "leaving"}, Alive: true, Draining: true},
		ring.NodeInfo{Node: ring.Node{ID: "hung"}, Alive: true, Draining: true, Hung: true})
	for name, c := range map[string]struct{ members, want []ring.NodeID }{
		"a free zone first":   {[]ring.NodeID{"c", "gone"}, []ring.NodeID{"c", "b"}},
		"the dead one first":  {[]ring.NodeID{"leaving", "gone", "a", "b"}, []ring.NodeID{"leaving", "c", "a", "b"}},
		"the hung one first":  {[]ring.NodeID{"leaving", "hung", "a", "b"}, []ring.NodeID{"leaving", "c", "a", "b"}},
		"no node has room":    {[]ring.NodeID{"gone", "a", "b", "c"}, []ring.NodeID{"gone", "a", "b", "c"}},
		"it may still return": {[]ring.NodeID{"away", "a", "b"}, []ring.NodeID{"away", "a", "b"}},
	} {
		before, lists := slices.Clone(c.members), [][]ring.NodeID{c.members}
		if substitute(lists, nodes, view); !slices.Equal(lists[0], c.want) || !slices.Equal(c.members, before) {
			t.Errorf("%s: planned %v, and the configuration became %v", name, lists[0], c.members)
		}
	}
}
