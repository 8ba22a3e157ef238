//go:build linux

package e2e

import (
	"fmt"
	"io"
	"os"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// soak skips the test unless the long tests were asked for.
func soak(t *testing.T) {
	t.Helper()
	rig.Wanted(t)
	if os.Getenv("KAI_E2E_SOAK") == "" {
		t.Skip("SKIPPED: takes minutes; set KAI_E2E_SOAK=1 (make soak)")
	}
}

const (
	// forgotten is longer than gossip remembers the dead (30 s): whoever comes back after it is learnt
	// again by discovery alone.
	forgotten = 2 * time.Minute
	// healing is how soon after a fault all must be as if it had never been.
	healing = 60 * time.Second
)

// TestHungNode stops a node, without ending it, for longer than gossip remembers the dead, and continues
// it: it believes that it is still what it was. Within a minute it is a member again, holds its share, and has
// what it missed.
func TestHungNode(t *testing.T) {
	soak(t)
	t.Run("not replaced", func(t *testing.T) { hang(t, 2*forgotten) })
	t.Run("replaced meanwhile", func(t *testing.T) { hang(t, 5*time.Second) })
}

func hang(t *testing.T, replaceAfter time.Duration) {
	const partitions = 64
	s := rig.Seed(t)
	c := start(t, 4, fmt.Sprintf("KAI_PARTITIONS=%d", partitions), "KAI_REPLACE_AFTER="+replaceAfter.String())
	rig.Eventually(t, rig.Slow, "shares", func() error { return c.Balanced(3 * partitions) })
	l := c.load(s, c.Nodes...)
	l.advance(t, enough)
	hung := c.Nodes[1]
	before := c.mustOwn(hung)
	from := l.History.Now()
	hung.Pause()
	time.Sleep(forgotten)
	st, err := c.Nodes[0].Status()
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range st.Nodes {
		replaced := replaceAfter < forgotten
		if o.ID == before.ID && (o.Alive || replaced != (o.Partitions == 0)) {
			t.Errorf("after %v without a sign: %+v", forgotten, o)
		}
	}
	hung.Resume()
	l.History.Fault(from, "hang %s", hung.Name)
	began := time.Now()
	l.advance(t, enough) // clients meet the node that has just woken
	l.stop()
	c.heals(began, partitions)
	if after := c.mustOwn(hung); after.ID != before.ID || after.Boot != before.Boot || after.Partitions == 0 {
		t.Errorf("before %+v, after %+v", before, after)
	}
	l.verify(t, c)
}

// heals waits until, within healing since began, all nodes that run are members to each other, hold their
// shares, and hold the same.
func (c *cluster) heals(began time.Time, partitions int) {
	c.T.Helper()
	since := c.passes()
	left := func() time.Duration { return healing - time.Since(began) }
	rig.Eventually(c.T, left(), "one membership, and shares", func() error { return c.Balanced(3 * partitions) })
	c.T.Logf("one membership, and shares, after %.1f s", time.Since(began).Seconds())
	c.T.Cleanup(func() {
		for _, n := range c.Live() {
			if all, err := n.Metrics("kai_repair"); err == nil && c.T.Failed() {
				c.T.Logf("node %s: %v", n.Name, all)
			}
		}
	})
	rig.Eventually(c.T, left(), "nothing differs", func() error { return c.alike(since) })
	c.T.Logf("nothing differs after %.1f s", time.Since(began).Seconds())
}

// What clients have asked of a node that did not run, and have given up, does not overwrite what they wrote through others meanwhile when it goes on.
func TestHungNodeTakesNothingOld(t *testing.T) {
	c := start(t, 3)
	c.awaitLinks()
	c.awaitUpgraded()
	hung, other := c.Nodes[0], c.Nodes[1]
	old, err := rig.Dial(hung.Client())
	if err != nil {
		t.Fatal(err)
	}
	defer old.Close()
	const keys = 50
	key := func(i int) string { return fmt.Sprintf("given-up-%d", i) }
	must(t, old, "STORED", rig.Command{Verb: "set", Key: key(0), Value: "first"})
	hung.Pause()
	for i := range keys {
		if _, err := io.WriteString(old.Conn, (rig.Command{Verb: "set", Key: key(i), Value: "old"}).Wire()); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(3 * time.Second) // longer than any client waits for an answer, and than a busy machine keeps a process from running
	now, err := rig.Dial(other.Client())
	if err != nil {
		t.Fatal(err)
	}
	defer now.Close()
	for i := range keys {
		must(t, now, "STORED", rig.Command{Verb: "set", Key: key(i), Value: "new"})
	}
	hung.Resume()
	if err := old.Conn.SetDeadline(time.Now().Add(rig.Slow)); err != nil {
		t.Fatal(err)
	}
	for i := range keys { // it has gone through all of them then
		if line, err := old.Line(); err != nil || line != "STORED" {
			t.Errorf("%s: %q, %v", key(i), line, err)
		}
	}
	for i := range keys {
		if r, ok := now.Do(rig.Command{Verb: "get", Key: key(i)}); !ok || r.Value != "new" {
			t.Errorf("%s: %+v", key(i), r)
		}
	}
}
