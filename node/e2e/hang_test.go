//go:build linux

package e2e

import (
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"
)

// soak skips the test unless the long tests were asked for.
func soak(t *testing.T) {
	t.Helper()
	wanted(t)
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
	s := seed(t)
	c := start(t, 4, fmt.Sprintf("KAI_PARTITIONS=%d", partitions), "KAI_REPLACE_AFTER="+replaceAfter.String())
	eventually(t, slow, "shares", func() error { return c.balanced(3 * partitions) })
	l := c.load(s, c.nodes...)
	l.advance(t, enough)
	hung := c.nodes[1]
	before := c.mustOwn(hung)
	from := l.h.now()
	hung.pause()
	time.Sleep(forgotten)
	st, err := c.nodes[0].status()
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range st.Nodes {
		replaced := replaceAfter < forgotten
		if o.ID == before.ID && (o.Alive || replaced != (o.Partitions == 0)) {
			t.Errorf("after %v without a sign: %+v", forgotten, o)
		}
	}
	hung.resume()
	l.h.fault(from, "hang %s", hung.name)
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
	c.t.Helper()
	since := c.passes()
	left := func() time.Duration { return healing - time.Since(began) }
	eventually(c.t, left(), "one membership, and shares", func() error { return c.balanced(3 * partitions) })
	c.t.Logf("one membership, and shares, after %.1f s", time.Since(began).Seconds())
	c.t.Cleanup(func() {
		for _, n := range c.live() {
			if all, err := n.metrics("kai_repair"); err == nil && c.t.Failed() {
				c.t.Logf("node %s: %v", n.name, all)
			}
		}
	})
	eventually(c.t, left(), "nothing differs", func() error { return c.alike(since) })
	c.t.Logf("nothing differs after %.1f s", time.Since(began).Seconds())
}

// What clients have asked of a node that did not run, and have given up, does not overwrite what they wrote through others meanwhile when it goes on.
func TestHungNodeTakesNothingOld(t *testing.T) {
	c := start(t, 3)
	hung, other := c.nodes[0], c.nodes[1]
	old, err := dial(hung.client())
	if err != nil {
		t.Fatal(err)
	}
	defer old.close()
	const keys = 50
	key := func(i int) string { return fmt.Sprintf("given-up-%d", i) }
	must(t, old, "STORED", command{verb: "set", key: key(0), value: "first"})
	hung.pause()
	for i := range keys {
		if _, err := io.WriteString(old.nc, (command{verb: "set", key: key(i), value: "old"}).wire()); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(3 * time.Second) // longer than any client waits for an answer, and than a busy machine keeps a process from running
	now, err := dial(other.client())
	if err != nil {
		t.Fatal(err)
	}
	defer now.close()
	for i := range keys {
		must(t, now, "STORED", command{verb: "set", key: key(i), value: "new"})
	}
	hung.resume()
	if err := old.nc.SetDeadline(time.Now().Add(slow)); err != nil {
		t.Fatal(err)
	}
	for i := range keys { // it has gone through all of them then
		if line, err := old.line(); err != nil || !strings.Contains(line, "(not applied)") {
			t.Errorf("%s: %q, %v", key(i), line, err)
		}
	}
	for i := range keys {
		if r, ok := now.do(command{verb: "get", key: key(i)}); !ok || r.value != "new" {
			t.Errorf("%s: %+v", key(i), r)
		}
	}
}
