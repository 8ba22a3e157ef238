package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

// TestPartitionsMoveAsFiles moves partitions into and out of base files, through a kill -9, and then between a node
// with base files and one more node. Release 0.2.0 has no base files, and may join only below cluster version 4.
func TestPartitionsMoveAsFiles(t *testing.T) {
	t.Run("this build", func(t *testing.T) { moveAsFiles(t, "") })
	t.Run("0.2.0", func(t *testing.T) { moveAsFiles(t, older(t, secondRelease)) })
}

// moveAsFiles runs the last node with the earlier build, unless that is empty.
func moveAsFiles(t *testing.T, earlier string) {
	const partitions, limit = 8, 2 * slow
	env := []string{fmt.Sprint("KAI_PARTITIONS=", partitions), "KAI_DRAIN_TIMEOUT=" + limit.String()}
	version, holders := latestVersion, 0
	if earlier != "" {
		env, version, holders = append(env, "KAI_HOLD_CLUSTER_VERSION=3"), 3, 3
	}
	c := start(t, 3, env...)
	c.awaitVersion(version, holders)
	var keys []string
	for i := range 4 {
		keys = append(keys, c.fill(i%3, strings.Repeat(fmt.Sprint(i), 200), 300)...)
	}
	join := func(bin string) *node {
		n := c.add()
		if bin != "" {
			n.use(bin, secondRelease)
		}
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

	last := join(earlier)
	c.leave(c.nodes[2], limit)
	c.leave(last, limit)
	c.holds(keys)
	l.verify(t, c)
}
