package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"kai/node/internal/test/rig"
)

// TestPartitionsMoveAsFiles moves partitions into and out of base files, through a kill -9, and then between a node
// with base files and one more node. Release 0.2.0 has no base files, and may join only below cluster version 4.
func TestPartitionsMoveAsFiles(t *testing.T) {
	t.Run("this build", func(t *testing.T) { moveAsFiles(t, "") })
	t.Run("0.2.0", func(t *testing.T) { moveAsFiles(t, rig.Older(t, rig.SecondRelease)) })
}

// moveAsFiles runs the last node with the earlier build, unless that is empty.
func moveAsFiles(t *testing.T, earlier string) {
	const partitions, limit = 8, 2 * rig.Slow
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
	join := func(bin string) *rig.Node {
		n := c.Add()
		if bin != "" {
			n.Use(bin, rig.SecondRelease)
		}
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
	receiver := join("")
	if own, err := receiver.Own(); err != nil || own.Partitions == 0 || files(receiver) != own.Partitions {
		t.Fatalf("the node that joined has %d base files for %d partitions: %v", files(receiver), own.Partitions, err)
	}
	receiver.Kill()
	c.MustStart(receiver)
	c.holds(keys)

	last := join(earlier)
	c.leave(c.Nodes[2], limit)
	c.leave(last, limit)
	c.holds(keys)
	l.verify(t, c)
}
