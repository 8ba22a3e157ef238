package quorum

import (
	"testing"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
)

// A Group evaluates replicas.CanRead and CanWrite on masks, which is faster. kai doctor reports what those two say, so
// the two forms must agree for every quorum, configuration and set of nodes.
func TestGroupFollowsTheSharedRule(t *testing.T) {
	ids := []ring.NodeID{"a", "b", "c", "d", "e", "f"}
	var confs []ring.Configuration
	for members := 1; members < len(ids); members++ {
		for first := 1; first <= len(ids); first++ {
			confs = append(confs, ring.Configuration{Members: ids[:members], Next: ids[first:]})
		}
	}
	for i := range 5 * 5 * 5 {
		q := ring.Quorum{N: 1 + i/25, R: 1 + i/5%5, W: 1 + i%5}
		if q.Check() != nil {
			continue
		}
		for _, conf := range confs {
			g := groupOf(conf, q, "a")
			in := func(m mask) func(ring.NodeID) bool {
				return func(id ring.NodeID) bool { return m&g.named(id) != 0 }
			}
			for answers := range g.all() + 1 {
				reads := bothQuorums(g, answers)
				if replicas.CanRead(q, conf, in(answers)) != reads {
					t.Fatalf("%v, %+v: with members %b, the group reads: %t", q, conf, answers, reads)
				}
				for stores := answers; stores != 0; stores = (stores - 1) & answers {
					writes := reads && g.writes(stores)
					if replicas.CanWrite(q, conf, in(answers), in(stores)) != writes {
						t.Fatalf("%v, %+v: with members %b of %b, the group writes: %t",
							q, conf, stores, answers, writes)
					}
				}
			}
		}
	}
}
