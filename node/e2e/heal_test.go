//go:build linux

package e2e

import (
	"fmt"
	"os"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// TestLongPartition cuts four nodes apart for longer than gossip remembers the dead, and heals the network:
// within a minute there is one membership, all replicas hold the same, and what was written and deleted
// meanwhile is so through every node.
func TestLongPartition(t *testing.T) {
	soak(t)
	rig.NeedsRoot(t, "make network namespaces")
	rig.NeedsTool(t, "ip", "iproute2")
	rig.NeedsTool(t, "nsenter", "util-linux")
	if os.Getenv(rig.InsideNamespace) == "" {
		rig.InNamespace(t)
		return
	}
	const partitions = 64
	s := rig.Seed(t)
	c := prepare(t, 4, fmt.Sprintf("KAI_PARTITIONS=%d", partitions), "KAI_REPLACE_AFTER=20s")
	w := rig.Wire(t, c.Cluster)
	c.found()
	t.Run("one alone", func(t *testing.T) { partitioned(c.in(t), w, s, partitions, c.Nodes[:3], c.Nodes[3:]) })
	t.Run("two and two", func(t *testing.T) { partitioned(c.in(t), w, s, partitions, c.Nodes[:2], c.Nodes[2:]) })
}

func partitioned(c *cluster, w *rig.Network, seed uint64, partitions int, here, there []*rig.Node) {
	name := c.T.Name()[len("TestLongPartition/"):]
	rig.Eventually(c.T, 2*rig.Slow, "shares", func() error { return c.Balanced(3 * partitions) })
	key := func(i int) string { return fmt.Sprintf("%s-%d", name, i) }
	all := c.Client(0)
	for i := range 40 {
		must(c.T, all, "STORED", rig.Command{Verb: "set", Key: key(i), Value: "old"})
	}
	l := c.load(seed, c.Nodes...)
	from := l.History.Now()
	for _, a := range here {
		if err := w.Cut(a, there...); err != nil {
			c.T.Fatal(err)
		}
	}
	cut := time.Now()
	if len(here) > len(there) { // whoever is alone serves nothing; of two and two each half serves a half
		rig.Eventually(c.T, rig.Slow, "the majority serves", (&rig.Cluster{Nodes: here}).Serves)
		for i := range 20 {
			must(c.T, all, "DELETED", rig.Command{Verb: "delete", Key: key(i)})
			must(c.T, all, "STORED", rig.Command{Verb: "set", Key: key(20 + i), Value: "new"})
		}
	}
	time.Sleep(time.Until(cut.Add(forgotten)))
	for _, n := range c.Nodes {
		st, err := n.Status()
		if err != nil {
			c.T.Fatal(err)
		}
		alive := 0
		for _, o := range st.Nodes {
			if o.Alive {
				alive++
			}
		}
		if alive >= len(c.Nodes) {
			c.T.Errorf("node %s, cut off, holds %d nodes for alive", n.Name, alive)
		}
	}
	if err := w.Heal(c.Cluster); err != nil {
		c.T.Fatal(err)
	}
	l.History.Fault(from, "%s", name)
	began := time.Now()
	l.advance(c.T, enough)
	l.stop()
	c.heals(began, partitions)
	if len(here) > len(there) {
		c.overwritten(key)
	}
	l.verify(c.T, c)
}

// overwritten checks, through every node, that of 40 keys the first half is deleted, the other written over.
func (c *cluster) overwritten(key func(int) string) {
	c.T.Helper()
	for _, n := range c.Nodes {
		for i := range 40 {
			found, err := n.ReadBack([]string{key(i)})
			if v, ok := found[key(i)]; err != nil || ok != (i >= 20) || ok && v != "new" {
				c.T.Errorf("through node %s: %s is %q, %v", n.Name, key(i), v, err)
			}
		}
	}
}
