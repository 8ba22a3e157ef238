//go:build linux

package e2e

import (
	"errors"
	"fmt"

	"kai/node/internal/test/rig"
)

// mustOwn is what a node tells of itself, once it has its slot: a cluster serves before all have theirs.
func (c *cluster) mustOwn(n *rig.Node) (own rig.Share) {
	c.T.Helper()
	rig.Eventually(c.T, rig.Slow, "node "+n.Name+" has a slot", func() (err error) {
		if own, err = n.Own(); err == nil && own.Slot < 0 {
			err = errors.New("it has none yet")
		}
		return err
	})
	return own
}

// alike reports why replicas still differ: each node that runs must have made at least as many passes as
// since says, by node, and found no difference in the last.
func (c *cluster) alike(since map[*rig.Node]int64) error {
	for _, n := range c.Live() {
		passes, err := n.Metric("kai_repair_passes_total")
		diverged, err2 := n.Metric("kai_diverged_leaves")
		missed, err3 := n.Metric("kai_repair_missed")
		if err := errors.Join(err, err2, err3); err != nil || passes < since[n] || diverged != 0 || missed != 0 {
			return fmt.Errorf("node %s: %d leaves differ and %d comparisons were not made in pass %d, wanted is pass %d: %v", n.Name, diverged, missed, passes, since[n], err)
		}
	}
	return nil
}

// passes tells, by node, the number of the first pass that ends after now.
func (c *cluster) passes() map[*rig.Node]int64 {
	c.T.Helper()
	since := map[*rig.Node]int64{}
	for _, n := range c.Live() {
		passes, err := n.Metric("kai_repair_passes_total")
		if err != nil {
			c.T.Fatal(err)
		}
		since[n] = passes + 1 // one may be under way
	}
	return since
}
