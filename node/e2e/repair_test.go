//go:build linux

package e2e

import (
	"fmt"
	"testing"

	"kai/node/internal/test/rig"
)

// TestMissedWritesAreRepaired is a failure of the ancestor: 20 keys deleted and 20 written over while
// a node was down were readable in their old state when it was back. Here the node takes over what it missed
// by itself, and nothing differs any more.
func TestMissedWritesAreRepaired(t *testing.T) {
	c := start(t, 3, "KAI_PARTITIONS=64")
	cl := c.Client(0)
	for i := range 40 {
		must(t, cl, "STORED", rig.Command{Verb: "set", Key: fmt.Sprintf("key-%d", i), Value: "old"})
	}
	down := c.Nodes[2]
	down.Kill()
	for i := range 20 {
		must(t, cl, "DELETED", rig.Command{Verb: "delete", Key: fmt.Sprintf("key-%d", i)})
		must(t, cl, "STORED", rig.Command{Verb: "set", Key: fmt.Sprintf("key-%d", 20+i), Value: "new"})
	}
	if err := down.Start(); err != nil {
		t.Fatal(err)
	}
	if err := down.AwaitReady(rig.Slow); err != nil {
		t.Fatal(err)
	}
	// Not read before the repair, which would mend by itself.
	rig.Eventually(t, rig.Slow, "the node that was down has taken over what it missed", func() error {
		taken, err := down.Metric("kai_repair_taken_total")
		helped, err2 := down.Metric("kai_repair_reconciled_total")
		if err != nil || err2 != nil || taken+helped < 40 {
			return fmt.Errorf("%d taken over, %d with others' help: %v %v", taken, helped, err, err2)
		}
		return nil
	})
	since := c.passes()
	rig.Eventually(t, 2*rig.Slow, "nothing differs", func() error { return c.alike(since) })
	c.overwritten(func(i int) string { return fmt.Sprintf("key-%d", i) })
}
