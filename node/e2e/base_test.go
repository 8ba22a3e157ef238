package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"kai/node/internal/test/rig"
)

// TestPartitionsMoveAsFiles moves partitions into and out of base files, through a kill -9, and then between a node
// with base files and one more node.
func TestPartitionsMoveAsFiles(t *testing.T) {
	const partitions, limit = 8, 2 * rig.Slow
	c := start(t, 3, fmt.Sprint("KAI_PARTITIONS=", partitions), "KAI_DRAIN_TIMEOUT="+limit.String())
	c.awaitVersion(latestVersion, 0)
	var keys []string
	for i := range 4 {
		keys = append(keys, c.fill(i%3, strings.Repeat(fmt.Sprint(i), 200), 300)...)
	}
	join := func() *rig.Node {
		n := c.Add()
		c.MustStart(n)
		rig.Eventually(t, limit, "the node that joined has its share",
			func() error { return c.Balanced(3 * partitions) })
		return n
	}
	files := func(n *rig.Node) int {
		names, _ := filepath.Glob(filepath.Join(n.Data, "base", "*.base"))
		return len(names)
	}
	l := c.load(rig.Seed(t), c.Nodes[:2]...)
	receiver := join()
	if own, err := receiver.Own(); err != nil || own.Partitions == 0 || files(receiver) != own.Partitions {
		t.Fatalf("the node that joined has %d base files for %d partitions: %v", files(receiver), own.Partitions, err)
	}
	receiver.Kill()
	c.MustStart(receiver)
	c.holds(keys)

	last := join()
	c.leave(c.Nodes[2], limit)
	c.leave(last, limit)
	c.holds(keys)
	l.verify(t, c)
}
