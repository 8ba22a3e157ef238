package topology

import (
	"testing"

	"kai/node/console"
	"kai/node/internal/base/ring"
)

func TestShortOfSpace(t *testing.T) {
	const data = 3000 // of node a, which holds three quarters of the partitions among four nodes
	three, four := []ring.NodeID{"a", "b", "c"}, []ring.NodeID{"a", "b", "c", "d"}
	for name, c := range map[string]struct {
		members           []ring.NodeID
		full              int // the last so many nodes
		room              int64
		handsOver, hooked bool
		want              string
	}{
		"no full disk":                      {three, 0, 1, true, false, ""},
		"a full disk among N":               {three, 1, data, true, true, console.UnsettledFull},
		"a further node can take over":      {four, 1, data, true, false, ""},
		"but nodes do not hand over":        {four, 1, data, false, false, console.UnsettledFull},
		"no further node has room":          {four, 2, data, true, false, console.UnsettledFull},
		"but a group launches the next one": {four, 2, data, true, true, ""},
		"the share does not fit":            {four, 0, data / 10, true, true, console.UnsettledNoRoom},
		"but no node leaves for good":       {four, 0, data / 10, false, false, ""},
		"the share fits":                    {four, 0, data * 9 / 10, true, false, ""},
	} {
		top, n := started(t, c.members...)
		for i := range c.full {
			n.view.Nodes[len(c.members)-1-i].Full = true
		}
		top.o.DataBytes = func() int64 { return data }
		g := &Gate{Topology: top, Room: func() int64 { return c.room }, HandsOver: c.handsOver, Hooked: c.hooked}
		if reason, message := g.ShortOfSpace(); reason != c.want {
			t.Errorf("%s: the reason is %q (%s), want %q", name, reason, message, c.want)
		}
	}
}

// Disks that hold 80 of 100 partitions give way to larger ones.
func TestHomelessDuringARefresh(t *testing.T) {
	for _, step := range []struct {
		capacities []int
		want       int
	}{
		{[]int{80, 80, 80, 100}, 40},
		{[]int{80, 80, 80, 100, 100}, 0},
		{[]int{80, 80, 100, 100}, 20},
		{[]int{80, 80, 100, 100, 100}, 0},
		{[]int{80, 100, 100, 100}, 0},
	} {
		if got := homeless(step.capacities, 300); got != step.want {
			t.Errorf("%v leave %d replicas without room, want %d", step.capacities, got, step.want)
		}
	}
}
