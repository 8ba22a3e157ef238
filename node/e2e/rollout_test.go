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
)

const rolloutPartitions = 32

func startRollout(t *testing.T, nodes int, replaceAfter string) *cluster {
	t.Helper()
	c := start(t, nodes, fmt.Sprint("KAI_PARTITIONS=", rolloutPartitions), "KAI_REPLACE_AFTER="+replaceAfter)
	c.awaitLinks()
	return c
}

// mustHoldAll fails the test unless a node is a member of every partition at this moment.
func (c *cluster) mustHoldAll(n *node) {
	c.t.Helper()
	if own, err := n.own(); err != nil || own.Partitions != rolloutPartitions {
		c.t.Fatalf("node %s is ready with %d of %d partitions: %v", n.name, own.Partitions, rolloutPartitions, err)
	}
}

// awaitUnready waits until a node fails /readyz for the given reason.
func (c *cluster) awaitUnready(n *node, reason string) {
	c.t.Helper()
	eventually(c.t, slow, "node "+n.name+" is not ready: "+reason, func() error {
		if ready, text := n.readyz(); ready || !strings.Contains(text, reason) {
			return errors.New(text)
		}
		return nil
	})
}

// A group terminates each node, deletes its disk, and goes on as soon as the replacement is ready.
func TestRolloutGatedByReadyz(t *testing.T) {
	c := startRollout(t, 3, "24h")
	keys := c.fill(0, "before", 200)
	for _, n := range c.nodes {
		if err := errors.Join(n.end(syscall.SIGTERM, slow), os.RemoveAll(n.data)); err != nil {
			t.Fatal(err)
		}
		c.mustStart(n)
		c.mustHoldAll(n)
	}
	c.holds(keys)
}

// A group that ignores /readyz terminates a second node while the first may still return.
func TestStopHandsOverTheLastQuorum(t *testing.T) {
	c := startRollout(t, 3, "24h")
	keys := c.fill(0, "before", 200)
	crashed, stopped := c.nodes[0], c.nodes[1]
	crashed.kill()
	spare := c.add()
	if err := spare.start(); err != nil {
		t.Fatal(err)
	}
	c.awaitUnready(spare, "KAI_REPLACE_AFTER")
	// A node that still lists three live peers hands over everything, and waits for a replacement if one is then lost.
	eventually(t, slow, "the stopping node knows of the spare and of the crash", func() error {
		st, err := stopped.status()
		live := func(n *node) bool {
			return slices.ContainsFunc(st.Nodes, func(o share) bool {
				return o.AdminAddr == n.admin() && o.Alive && o.Slot >= 0
			})
		}
		if !live(spare) || live(crashed) {
			return errors.Join(err, fmt.Errorf("it lists %+v", st.Nodes))
		}
		return nil
	})
	if err := stopped.end(syscall.SIGTERM, 2*slow); err != nil {
		t.Fatal(err)
	}
	c.holds(append(keys, c.fill(2, "after", 200)...))
}

// The second and third node of a cluster that began with one are ready only with their replicas.
func TestLaterNodesAreReadyWithTheirReplicas(t *testing.T) {
	c := startRollout(t, 1, "24h")
	first, keys := c.nodes[0], c.fill(0, "alone", 200)
	first.env = append(first.env, "KAI_DISCOVERY=static:"+first.gossip()) // for the nodes that are added
	c.mustStart(c.add(), c.add())
	c.mustHoldAll(c.nodes[1])
	c.mustHoldAll(c.nodes[2])
	first.kill()
	c.holds(keys)
}

func TestNodeWithAHungDiskIsReplaced(t *testing.T) {
	c := startRollout(t, 3, "8s")
	keys := c.fill(0, "before", 100)
	sick := c.nodes[2]
	restore := tamperSyncs(t, sick, "delay_enter=600000000")
	_, _ = c.client(0).do(command{verb: "set", key: "prod", value: "1"}) // the node notices at its next write
	c.awaitUnready(sick, "disk has not responded")
	eventually(t, slow, "the node gives up its partitions", func() error {
		if strings.Contains(sick.logged(), "other nodes take over") {
			return nil
		}
		return errors.New(sick.tail(3))
	})
	c.mustHoldAll(c.join())
	cl := c.client(2) // clients that stay with the node read through the new members
	for _, key := range keys {
		mustGet(t, cl, key, valueOf(key))
	}

	restore()
	if err := sick.awaitReady(slow); err != nil {
		t.Fatal(err)
	}
	eventually(t, slow, "the repaired node has its share", func() error { return c.balanced(3 * rolloutPartitions) })
	c.holds(keys)
}
