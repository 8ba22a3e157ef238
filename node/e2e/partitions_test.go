//go:build linux

package e2e

import (
	"os"
	"testing"

	"kai/node/internal/test/rig"
)

// TestPartitions checks that a cluster serves during a partition, which trials do not require.
func TestPartitions(t *testing.T) {
	rig.Wanted(t)
	rig.NeedsRoot(t, "make network namespaces")
	rig.NeedsTool(t, "ip", "iproute2")
	rig.NeedsTool(t, "nsenter", "util-linux")
	if os.Getenv(rig.InsideNamespace) == "" {
		rig.InNamespace(t)
		return
	}
	c := prepare(t, 3, "KAI_DURABILITY=interval")
	w := rig.Wire(t, c.Cluster)
	c.found()
	majorityGoesOn(c, w)
}

// majorityGoesOn isolates one node: the two others must serve writes and reads, the lonely one must
// acknowledge no write and answer no read, and after healing all agree.
func majorityGoesOn(c *cluster, w *rig.Network) {
	keys := c.fill(0, "before", 100)
	a, b, lonely := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	if err := w.Cut(lonely, a, b); err != nil {
		c.T.Fatal(err)
	}
	rig.Eventually(c.T, rig.Slow, "the majority serves", func() error {
		return (&rig.Cluster{Nodes: []*rig.Node{a, b}}).Serves()
	})
	keys = append(keys, c.fill(1, "during", 100)...)
	cl := c.Client(2)
	for _, q := range []rig.Command{{Verb: "set", Key: "before-0", Value: "lie"}, {Verb: "get", Key: "before-0"}, {Verb: "get", Key: "during-0"}} {
		if r, ok := cl.Do(q); r.Fate == rig.Definite || r.Fate == rig.Senseless || !ok {
			c.T.Errorf("the isolated node answered %s with %s%s, and it cannot know", q.Verb, r.Word, r.Why)
		}
	}
	if err := w.Heal(c.Cluster); err != nil {
		c.T.Fatal(err)
	}
	c.Again()
	// The isolated node said "not applied" or "unknown" to its set; if unknown, it may show now.
	c.holds(keys[1:])
}
