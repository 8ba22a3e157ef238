//go:build linux

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"kai/node/console"
	"kai/node/internal/data/upgrade"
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

// A held cluster is flushed, which would otherwise rule out the downgrade.
func TestHoldClusterVersion(t *testing.T) {
	released := rig.Older(t, rig.SecondRelease)
	c := prepare(t, 3, "KAI_PARTITIONS=16", "KAI_FLUSH_ALL=true", "KAI_DRAIN_TIMEOUT=0s")
	for _, n := range c.Nodes {
		n.Use("", rig.SecondRelease)
	}
	c.found()
	c.awaitVersion(2, 3)
	flushed := c.fill(0, "flushed", 10)
	c.flushAll(1)
	kept := c.fill(2, "held", 10)

	c.restartAll(func(n *rig.Node) { n.Use(released, rig.SecondRelease) })
	mustHold(t, c.Nodes[0], kept, flushed)
	c.flushAllIn(0, 3600)

	c.restartAll(func(n *rig.Node) { n.Bin = "" })
	c.awaitVersion(latestVersion, 0)
	mustHold(t, c.Nodes[0], kept, flushed)
	c.flushAll(2)
	c.holdsOnly()

	c.restartAll(func(n *rig.Node) { n.Use("", rig.SecondRelease) })
	c.awaitVersion(latestVersion, 0)
	if log := c.Nodes[0].Logged(); !strings.Contains(log, "already past KAI_HOLD_CLUSTER_VERSION") {
		t.Error("a hold that came too late is not reported")
	}
}

func TestUpgradeOpensDisks(t *testing.T) { upgradeDisks(t, rig.ReleasedBuild) }

func TestUpgradeOpensDisksOfSixthRelease(t *testing.T) { upgradeDisks(t, rig.SixthRelease) }

func TestUpgradeOpensDisksOfFifthRelease(t *testing.T) { upgradeDisks(t, rig.FifthRelease) }

func TestUpgradeOpensDisksOfFourthRelease(t *testing.T) { upgradeDisks(t, rig.FourthRelease) }

func TestUpgradeOpensDisksOfThirdRelease(t *testing.T) { upgradeDisks(t, rig.ThirdRelease) }

func TestUpgradeOpensDisksOfSecondRelease(t *testing.T) { upgradeDisks(t, rig.SecondRelease) }

func TestUpgradeOpensDisksOfFirstRelease(t *testing.T) { upgradeDisks(t, rig.FirstRelease) }

// upgradeDisks upgrades a cluster node by node under load. Nothing holds it, so its version rises under that load.
func upgradeDisks(t *testing.T, commit string) {
	earlier := rig.Older(t, commit)
	c := prepare(t, 3, "KAI_PARTITIONS=16", "KAI_DRAIN_TIMEOUT=0s")
	for i, n := range c.Nodes {
		n.Bin = earlier
		n.Env = append(slices.Clone(n.Env), fmt.Sprint("KAI_ZONE=z", i)) // so that votes begin during the load
	}
	c.found()
	l := c.load(rig.Seed(t), c.Nodes...)
	l.advance(t, enough)
	c.restartAll(func(n *rig.Node) { n.Bin = "" })
	c.awaitVersion(latestVersion, 0)
	l.verify(t, c)
}

// Release 0.3.0 would let a node that has missed a move decide it again, once the decision is deleted.
func TestEarlierReleaseRefusesPurgedDecisions(t *testing.T) {
	released := rig.Older(t, rig.ThirdRelease)
	c := start(t, 3, "KAI_PARTITIONS=16")
	keys, n := c.fill(0, "key", 20), c.Nodes[0]
	c.join()
	rig.Eventually(t, rig.Slow, "a decision is deleted", func() error {
		for _, n := range c.Nodes {
			if !strings.Contains(n.Logged(), "move_decisions_purged") {
				return fmt.Errorf("node %s has logged none", n.Name)
			}
		}
		return nil
	})
	if err := n.Stop(); err != nil {
		t.Fatal(err)
	}
	c.MustStart(n) // the mark outlives a run that deletes nothing
	c.holds(append(keys, c.fill(0, "later", 20)...))

	empty := c.Add()
	empty.Bin = released
	if err := empty.Start(); err != nil {
		t.Fatal(err)
	}
	rig.Eventually(t, rig.Slow, "the earlier release is refused with an empty disk too", func() error {
		if !strings.Contains(empty.Logged(), "upgrade the older node") {
			return fmt.Errorf("it logged %s", empty.Tail(1))
		}
		return nil
	})
	keys = append(keys, c.fill(0, "beside", 20)...)
	if ready, _ := empty.Readyz(); ready || strings.Contains(empty.Logged(), "peer link up") {
		t.Errorf("the earlier release has joined: %s", empty.Tail(10))
	}
	empty.Kill()
	c.Nodes = c.Nodes[:len(c.Nodes)-1]
	c.holds(keys)
	c.mustRefuse(n, released, 14)
}
