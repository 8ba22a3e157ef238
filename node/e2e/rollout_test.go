//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"kai/node/internal/test/judge"
	"kai/node/internal/test/rig"
)

const rolloutPartitions = 32

func startRollout(t *testing.T, nodes int, replaceAfter string) *cluster {
	t.Helper()
	c := start(t, nodes, fmt.Sprint("KAI_PARTITIONS=", rolloutPartitions), "KAI_REPLACE_AFTER="+replaceAfter)
	c.awaitLinks()
	return c
}

// mustHoldAll fails the test unless a node is a member of every partition at this moment.
func (c *cluster) mustHoldAll(n *rig.Node) {
	c.T.Helper()
	if own, err := n.Own(); err != nil || own.Partitions != rolloutPartitions {
		c.T.Fatalf("node %s is ready with %d of %d partitions: %v", n.Name, own.Partitions, rolloutPartitions, err)
	}
}

// awaitUnready waits until a node fails /readyz for the given reason.
func (c *cluster) awaitUnready(n *rig.Node, reason string) {
	c.T.Helper()
	rig.Eventually(c.T, rig.Slow, "node "+n.Name+" is not ready: "+reason, func() error {
		if ready, text := n.Readyz(); ready || !strings.Contains(text, reason) {
			return errors.New(text)
		}
		return nil
	})
}

// A group terminates each node, deletes its disk, and goes on as soon as the replacement is ready.
func TestRolloutGatedByReadyz(t *testing.T) {
	c := startRollout(t, 3, "24h")
	keys := c.fill(0, "before", 200)
	for _, n := range c.Nodes {
		if err := errors.Join(n.End(syscall.SIGTERM, rig.Slow), os.RemoveAll(n.Data)); err != nil {
			t.Fatal(err)
		}
		c.MustStart(n)
		c.mustHoldAll(n)
	}
	c.holds(keys)
}

// A group that ignores /readyz terminates a second node while the first may still return.
func TestStopHandsOverTheLastQuorum(t *testing.T) {
	c := startRollout(t, 3, "24h")
	keys := c.fill(0, "before", 200)
	crashed, stopped := c.Nodes[0], c.Nodes[1]
	crashed.Kill()
	spare := c.Add()
	if err := spare.Start(); err != nil {
		t.Fatal(err)
	}
	c.awaitUnready(spare, "KAI_REPLACE_AFTER")
	// A node that still lists three live peers hands over everything, and waits for a replacement if one is then lost.
	rig.Eventually(t, rig.Slow, "the stopping node knows of the spare and of the crash", func() error {
		st, err := stopped.Status()
		live := func(n *rig.Node) bool {
			return slices.ContainsFunc(st.Nodes, func(o rig.Share) bool {
				return o.AdminAddr == n.Admin() && o.Alive && o.Slot >= 0
			})
		}
		if !live(spare) || live(crashed) {
			return errors.Join(err, fmt.Errorf("it lists %+v", st.Nodes))
		}
		return nil
	})
	if err := stopped.End(syscall.SIGTERM, 2*rig.Slow); err != nil {
		t.Fatal(err)
	}
	c.holds(append(keys, c.fill(2, "after", 200)...))
}

// The second and third node of a cluster that began with one are ready only with their replicas.
func TestLaterNodesAreReadyWithTheirReplicas(t *testing.T) {
	c := startRollout(t, 1, "24h")
	first, keys := c.Nodes[0], c.fill(0, "alone", 200)
	first.Env = append(first.Env, "KAI_DISCOVERY=static:"+first.Gossip()) // for the nodes that are added
	c.MustStart(c.Add(), c.Add())
	c.mustHoldAll(c.Nodes[1])
	c.mustHoldAll(c.Nodes[2])
	first.Kill()
	c.holds(keys)
}

func TestNodeWithAHungDiskIsReplaced(t *testing.T) {
	c := startRollout(t, 3, "8s")
	keys := c.fill(0, "before", 100)
	sick := c.Nodes[2]
	restore := tamperSyncs(t, sick, "delay_enter=600000000")
	_, _ = c.Client(0).Do(rig.Command{Verb: "set", Key: "prod", Value: "1"}) // the node notices at its next write
	c.awaitUnready(sick, "disk has not responded")
	rig.Eventually(t, rig.Slow, "the node gives up its partitions", func() error {
		if strings.Contains(sick.Logged(), "other nodes take over") {
			return nil
		}
		return errors.New(sick.Tail(3))
	})
	c.mustHoldAll(c.join())
	cl := c.Client(2) // clients that stay with the node read through the new members
	for _, key := range keys {
		mustGet(t, cl, key, judge.ValueOf(key))
	}

	restore()
	if err := sick.AwaitReady(rig.Slow); err != nil {
		t.Fatal(err)
	}
	rig.Eventually(t, rig.Slow, "the repaired node has its share", func() error { return c.Balanced(3 * rolloutPartitions) })
	c.holds(keys)
}
