package main

import (
	"testing"

	"kai/node/console"
)

func TestRecoverSucceedsOnlyIfNothingIsKnownToBeLost(t *testing.T) {
	done := []console.LostPartition{{Recovered: true}}
	for name, c := range map[string]struct {
		r     console.Recovery
		fails bool
	}{
		"nothing lost":             {console.Recovery{}, false},
		"all recovered":            {console.Recovery{Partitions: done}, false},
		"a node was not asked":     {console.Recovery{Unasked: []string{"n2"}}, true},
		"recovered, but not asked": {console.Recovery{Partitions: done, Unasked: []string{"n2"}}, true},
		"the node cannot tell":     {console.Recovery{Refused: "it has no slot"}, true},
	} {
		for _, confirmed := range []bool{false, true} {
			if err := recovered(c.r, confirmed); (err != nil) != c.fails {
				t.Errorf("%s, confirmed %t: got %v", name, confirmed, err)
			}
		}
	}
}
