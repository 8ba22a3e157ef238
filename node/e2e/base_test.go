package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

// TestPartitionsMoveAsFiles moves partitions into and out of base files, through a kill -9, and then between a node
// with base files and one of the released build.
func TestPartitionsMoveAsFiles(t *testing.T) {
	const partitions, limit = 8, 2 * slow
	c := start(t, 3, fmt.Sprint("KAI_PARTITIONS=", partitions), "KAI_DRAIN_TIMEOUT="+limit.String())
	c.awaitVersion(latestVersion, 0)
	var keys []string
	for i := range 4 {
		keys = append(keys, c.fill(i%3, strings.Repeat(fmt.Sprint(i), 200), 300)...)
	}
	join := func(bin string) *node {
		n := c.add()
		n.bin = bin
		c.mustStart(n)
		eventually(t, limit, "the node that joined has its share", func() error { return c.balanced(3 * partitions) })
		return n
	}
	files := func(n *node) int {
		names, _ := filepath.Glob(filepath.Join(n.data, "base", "*.base"))
		return len(names)
	}
	l := c.load(seed(t), c.nodes[:2]...)
	receiver := join("")
	if own, err := receiver.own(); err != nil || own.Partitions == 0 || files(receiver) != own.Partitions {
		t.Fatalf("the node that joined has %d base files for %d partitions: %v", files(receiver), own.Partitions, err)
	}
	receiver.kill()
	c.mustStart(receiver)
	c.holds(keys)

	released := join(older(t, secondRelease))
	c.leave(c.nodes[2], limit)
	c.leave(released, limit)
	c.holds(keys)
	l.verify(t, c)
}
