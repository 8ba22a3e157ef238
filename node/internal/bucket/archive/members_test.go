package archive

import (
	"testing"

	"kai/node/internal/base/ring"
)

func TestKeyConflict(t *testing.T) {
	for _, c := range []struct {
		own      string
		others   []string
		conflict bool
	}{
		{"new", []string{"old", "old"}, true},
		{"new,old", []string{"old", "old"}, false},
		{"new", []string{"new,old", "new,old"}, false},
		{"old", []string{"new", "old"}, false}, // the node that differs objects
		{"new", []string{tagNoKey, tagNoKey}, false},
		{tagNoKey, []string{"old", "old"}, true},
		{tagNoKey, []string{tagNoKey, "new"}, false},
		{"new", []string{"a,b,c,d"}, false}, // it may have more
		{"new", nil, false},
	} {
		nodes := []ring.NodeInfo{
			{Node: ring.Node{ID: "self"}, Alive: true, Backup: c.own},
			{Node: ring.Node{ID: "joining"}, Alive: true, Slot: -1, Backup: c.own},
		}
		for _, tag := range c.others {
			nodes = append(nodes, ring.NodeInfo{Alive: true, Backup: tag})
		}
		if got := KeyConflict("self", c.own, nodes); (got != "") != c.conflict {
			t.Errorf("%+v: %q", c, got)
		}
	}
}
