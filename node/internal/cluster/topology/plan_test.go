package topology

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/console"
	"kai/node/internal/base/ring"
)

func TestForecastCounts(t *testing.T) {
	conf := func(members string, next string) ring.Configuration {
		split := func(s string) (ids []ring.NodeID) {
			for _, f := range strings.Fields(s) {
				ids = append(ids, ring.NodeID(f))
			}
			return ids
		}
		return ring.Configuration{Epoch: 1, Members: split(members), Next: split(next)}
	}
	current := []ring.Configuration{conf("a b c", ""), conf("a b c", "a b d"), conf("a b c", ""), conf("c b a", "")}
	lists := [][]ring.NodeID{{"a", "b", "c"}, {"a", "b", "d"}, {"d", "b", "e"}, {"a", "b", "c"}}
	o := newForecast(current, nil, lists)
	if o.moving != 1 || o.planned != 2 || o.left != 3 ||
		o.in["d"] != 2 || o.in["e"] != 1 || o.out["c"] != 2 || o.out["a"] != 1 || o.out["b"] != 0 {
		t.Errorf("%+v", o)
	}
	// Without a plan only what moves already counts.
	o = newForecast(current, nil, nil)
	if o.moving != 1 || o.planned != 0 || o.left != 1 {
		t.Errorf("%+v", o)
	}
	rows := planNodes([]ring.NodeInfo{{Node: ring.Node{ID: "a"}, Alive: true}, {Node: ring.Node{ID: "c"}, Alive: true}},
		[]ring.NodeID{"c"}, []ring.Weighted{{Node: ring.Node{ID: "d"}}}, newForecast(current, nil, lists))
	if len(rows) != 3 || rows[0].Fate != console.PlanStays ||
		rows[1].Fate != console.PlanLeaves || rows[2].Fate != console.PlanComes ||
		rows[0].Before != 4 || rows[0].After != 3 || rows[0].FavouredBefore != 3 ||
		rows[1].Out != 2 || rows[2].In != 2 || rows[2].After != 2 {
		t.Errorf("%+v", rows)
	}
}

func TestPlanWithTooFew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		top, env := started(t, "a", "gone-1", "gone-2")
		env.view.Nodes = env.view.Nodes[:1]
		time.Sleep(replaceAfter)
		for with, want := range []string{"1 nodes would be left for 3", "2 nodes would be left for 3"} {
			if p, err := top.Plan(console.PlanQuery{With: with}); err != nil || !strings.HasPrefix(p.Impossible, want) {
				t.Errorf("%v %+v", err, p)
			}
		}
		p, err := top.Plan(console.PlanQuery{With: 2})
		if err != nil || p.Impossible != "" || p.Replicas != 2*partitions {
			t.Errorf("%v %+v", err, p)
		}
		for _, node := range p.Nodes {
			if gone := strings.HasPrefix(node.ID, "gone"); gone == (node.After == partitions) {
				t.Errorf("%+v", node)
			}
		}
	})
}

func TestPlanShowsCoordinatorChanges(t *testing.T) {
	top, env := started(t, "a", "b", "c")
	for p := range ring.Partition(partitions) {
		env.table.Adopt(p, ring.Configuration{Epoch: 9, Members: []ring.NodeID{"a", "b", "c"}})
	}
	p, err := top.Plan(console.PlanQuery{})
	if err != nil || p.Partitions != 10 || p.Replicas != 0 || p.Nodes[0].FavouredAfter != 6 {
		t.Errorf("%v %+v", err, p)
	}
}

func TestResolveNodes(t *testing.T) {
	nodes := []ring.NodeInfo{{Node: ring.Node{ID: "aabb"}, PeerAddr: "10.0.0.1:2", AdminAddr: "10.0.0.1:4"},
		{Node: ring.Node{ID: "aacc"}, PeerAddr: "10.0.0.2:2", GossipAddr: "10.0.0.2:3"}}
	ids, err := resolveNodes(nodes, []string{"aab", "10.0.0.2:2", "10.0.0.1:4", "10.0.0.2:3"})
	if err != nil || !slices.Equal(ids, []ring.NodeID{"aabb", "aacc", "aabb", "aacc"}) {
		t.Error(ids, err)
	}
	for name, problem := range map[string]string{
		"aa": "2 nodes", "b": "no node", "": "no node", "10.0.0.1": "no node",
	} {
		if _, err := resolveNodes(nodes, []string{name}); err == nil || !strings.Contains(err.Error(), problem) {
			t.Errorf("%q: %v", name, err)
		}
	}
}

func TestHypotheticalNodes(t *testing.T) {
	view := &ring.View{Nodes: []ring.NodeInfo{{Node: ring.Node{ID: "1", Zone: "a"}, Alive: true},
		{Node: ring.Node{ID: "2", Zone: "a"}, Alive: true},
		{Node: ring.Node{ID: "3", Zone: "b"}, Alive: true}, {Node: ring.Node{ID: "4", Zone: "c"}}}}
	zones := func(q console.PlanQuery) (all string) {
		added, err := hypotheticalNodes(q, view)
		if err != nil {
			return err.Error()
		}
		for _, w := range added {
			all += w.Zone
		}
		return all
	}
	if got := zones(console.PlanQuery{With: 4}); got != "baba" {
		t.Error(got)
	}
	if got := zones(console.PlanQuery{With: 3, Zones: []string{"x", "y"}}); got != "xyx" {
		t.Error(got)
	}
	if added, _ := hypotheticalNodes(console.PlanQuery{With: 1, Weight: 2.5}, view); added[0].Weight != 2500 {
		t.Error(added)
	}
	if got := zones(console.PlanQuery{With: 1, Weight: 11}); !strings.Contains(got, "not between") {
		t.Error(got)
	}
}
