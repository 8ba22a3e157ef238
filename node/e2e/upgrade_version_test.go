//go:build linux

package e2e

import (
	"fmt"
	"slices"
	"testing"

	"kai/node/console"
	"kai/node/internal/cluster/upgrade"
	"kai/node/internal/test/rig"
)

// latestVersion is the cluster version that nodes of this build reach without a hold.
const latestVersion = int(upgrade.Latest)

// awaitVersion waits until every node reports the cluster version, held by so many nodes.
func (c *cluster) awaitVersion(version, holders int) {
	c.T.Helper()
	rig.Eventually(c.T, rig.Slow, fmt.Sprint("the cluster version is ", version), func() error {
		for _, n := range c.Nodes {
			st, err := console.Client{Addr: n.Admin()}.Status(c.T.Context())
			if err != nil {
				return err
			}
			if v := st.ClusterVersion; v == nil || v.Current != version || len(v.HeldBy) != holders {
				return fmt.Errorf("node %s reports %+v", n.Name, v)
			}
		}
		return nil
	})
}

// restartAll restarts the nodes in turn, each after change.
func (c *cluster) restartAll(change func(*rig.Node)) {
	c.T.Helper()
	for _, n := range c.Nodes {
		if err := n.Stop(); err != nil {
			c.T.Fatal(err)
		}
		change(n)
		c.MustStart(n)
		c.MustServe()
	}
}

// TestHoldClusterVersion upgrades a running cluster of the released build that is held at version 2, has been flushed
// and has a pending flush. Its first upgraded node ends the hold.
func TestHoldClusterVersion(t *testing.T) {
	released := rig.Released(t)
	c := prepare(t, 3, "KAI_PARTITIONS=16", "KAI_FLUSH_ALL=true", "KAI_DRAIN_TIMEOUT=0s", "KAI_HOLD_CLUSTER_VERSION=2")
	c.useBuild(released)
	c.found()
	c.awaitVersion(2, 3)
	flushed := c.fill(0, "flushed", 10)
	c.flushAll(1)
	kept := c.fill(2, "held", 10)
	c.flushAllIn(0, 3600)

	c.restartAll(func(n *rig.Node) { n.Use("") })
	c.awaitVersion(rig.ReleasedVersion, 0)
	mustHold(t, c.Nodes[0], kept, flushed)
	c.flushAll(2)
	c.holdsOnly()
}

// TestUpgradeWithoutHold upgrades a cluster node by node under load. Nothing holds it, so a new cluster version takes
// effect under that load.
func TestUpgradeWithoutHold(t *testing.T) {
	earlier := rig.Released(t)
	c := prepare(t, 3, "KAI_PARTITIONS=16", "KAI_DRAIN_TIMEOUT=0s")
	for i, n := range c.Nodes {
		n.Bin = earlier
		n.Env = append(slices.Clone(n.Env), fmt.Sprint("KAI_ZONE=z", i)) // so that writes take the path between zones
	}
	c.found()
	l := c.load(rig.Seed(t), c.Nodes...)
	l.advance(t, enough)
	c.restartAll(func(n *rig.Node) { n.Bin = "" })
	c.awaitVersion(latestVersion, 0)
	l.verify(t, c)
}
