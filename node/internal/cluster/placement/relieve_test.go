package placement

import (
	"strings"
	"testing"
)

func TestNewNodesRestoreWriteQuorums(t *testing.T) {
	for _, x := range []struct {
		old, full, added string
		writable         bool
	}{
		{"a a a", "n1 n2", "a", true},
		{"a a a", "n0 n1 n2", "a a", true},
		{"a b c", "n1 n2", "b", true},
		{"a b c", "n0 n1 n2", "a b c", true},
		{"a b c a b c", "n0 n1 n2 n3 n4 n5", "a b", true},
		{"a a a", "n0 n1 n2", "a", false},
		{"a b c", "n1 n2", "a", false}, // zone a would hold a quorum
	} {
		c := newPaperCluster(strings.Fields(x.old)...)
		for i, info := range c.view.Nodes {
			c.view.Nodes[i].Full = strings.Contains(x.full, string(info.ID))
		}
		c.add(strings.Fields(x.added)...)
		c.settle(t)
		for _, conf := range c.current {
			if writable := len(without(conf.Members, ids(x.full))) >= 2; writable != x.writable {
				t.Errorf("%+v: a partition is on %v", x, conf.Members)
			}
		}
	}
}
