//go:build linux

package e2e

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// join adds a node, starts it and waits until it is ready.
func (c *cluster) join() *rig.Node {
	c.T.Helper()
	n := c.Add()
	c.MustStart(n)
	return n
}

// leave has a node hand over what it holds, and end, within limit.
func (c *cluster) leave(n *rig.Node, limit time.Duration) {
	c.T.Helper()
	if own, err := n.Own(); err != nil || own.Partitions == 0 {
		c.T.Fatalf("node %s holds %d partitions before it leaves: %v", n.Name, own.Partitions, err)
	}
	before := len(n.Logged())
	if err := n.End(syscall.SIGTERM, limit); err != nil {
		c.T.Fatalf("node %s leaves: %v", n.Name, err)
	}
	if !strings.Contains(n.Logged()[before:], `"msg":"drained"`) {
		c.T.Errorf("node %s has not handed over what it held", n.Name)
	}
}

// TestElastic loads records, and takes a cluster through all that may happen to one while clients work: it
// grows and shrinks, nodes die, come back, and come back with an empty disk. It checks the clients' histories, and
// every record at the end. RECORDS=1000000 has it do so with a million, and adds what takes longer.
func TestElastic(t *testing.T) {
	const partitions = 256
	s := rig.Seed(t)
	count := records(t)
	long := os.Getenv("RECORDS") != ""
	// Machines that copy millions of records beside each other are slow to answer, and not dead.
	limit, replaceAfter, settle := 2*rig.Slow+time.Duration(count)*time.Millisecond, 3*time.Second, time.Second
	if long {
		replaceAfter, settle = 10*time.Second, 5*time.Second
	}
	c := start(t, 3, fmt.Sprintf("KAI_PARTITIONS=%d", partitions), "KAI_REPLACE_AFTER="+replaceAfter.String(), "KAI_DRAIN_TIMEOUT="+limit.String())
	c.loadRecords(count)
	l := c.load(s, c.Nodes[:2]...)
	p := c.probe(count)
	step := func(what string, f func()) {
		t.Helper()
		p.on(c.Live())
		time.Sleep(settle) // what the change before left to do is not to count as calm
		p.lap()
		time.Sleep(2*time.Second + time.Duration(rand.IntN(1000))*time.Millisecond)
		calm, _ := p.lap()
		began, before := time.Now(), c.tally()
		from := l.History.Now()
		f()
		rig.Eventually(t, limit, what, func() error { return c.Balanced(3 * partitions) })
		took := time.Since(began)
		l.History.Fault(from, "%s", what)
		t.Logf("%s: balanced after %.1f s; %s; %s", what, took.Seconds(), c.tally().since(before, took), p.beside(calm))
	}
	step("one node joins", func() { c.join() })
	step("two nodes join at once", func() { c.MustStart(c.Add(), c.Add()) })
	step("a node dies", func() { c.Nodes[2].Kill() })
	step("it comes back", func() { c.MustStart(c.Nodes[2]) })
	step("a node dies, and comes back with an empty disk", func() {
		c.Nodes[2].Kill()
		if err := os.RemoveAll(c.Nodes[2].Data); err != nil {
			t.Fatal(err)
		}
		c.MustStart(c.Nodes[2])
	})
	step("a node leaves", func() { c.leave(c.Nodes[3], limit) })
	step("one leaves while another joins", func() {
		var leaves sync.WaitGroup
		leaves.Go(func() { c.leave(c.Nodes[4], limit) })
		c.join()
		leaves.Wait()
	})
	if long {
		step("a node leaves: four are left", func() { c.leave(c.Nodes[5], limit) })
		step("all restart, one after the other", func() { c.roll(l, 3*partitions, limit) })
		step("a node joins, the driver dies in the middle", func() {
			newcomer, planner := c.Add(), c.planner()
			if err := newcomer.Start(); err != nil {
				t.Fatal(err)
			}
			c.amid(newcomer)
			planner.Kill()
			c.MustStart(planner)
		})
	}
	p.end()
	l.verify(t, c)
	c.checkRecords(count)
}
