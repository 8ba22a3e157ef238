//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// TestPartOfThePartitions: where two of six nodes die at once, some partitions have no quorum. The others are served, so load balancers must go on to send clients to
// all nodes that are left, and to one that starts again meanwhile. Two of six lack most quorums: clients find better ones elsewhere, if there are any.
func TestPartOfThePartitions(t *testing.T) {
	c := start(t, 6, "KAI_PARTITIONS=64")
	a, b := c.Nodes[0], c.Nodes[1]
	keys := make([]string, 60)
	in := c.Client(0)
	for i := range keys {
		keys[i] = fmt.Sprint("key-", i)
		if r, _ := in.Do(rig.Command{Verb: "set", Key: keys[i], Value: "v"}); r.Word != "STORED" {
			t.Fatal(r)
		}
	}
	c.Nodes[4].Kill()
	c.Nodes[5].Kill()
	died := time.Now()
	lacks := func(n *rig.Node) func() error {
		return func() error {
			if ready, text := n.Readyz(); !ready || !strings.Contains(text, "no quorum in reach for") {
				return errors.New(text)
			}
			return nil
		}
	}
	rig.Eventually(t, rig.Slow, "a node serves, and says what it lacks", lacks(a))
	readyAt := map[*rig.Node]time.Time{}
	for ; time.Since(died) < 3*time.Second; time.Sleep(50 * time.Millisecond) {
		for _, n := range c.Live() {
			// One look is no reason for a load balancer: where the machine has stalled, nodes miss each other's answers for a moment.
			if ready, text := n.Readyz(); ready || readyAt[n].IsZero() {
				readyAt[n] = time.Now()
			} else if time.Since(readyAt[n]) > time.Second {
				t.Fatalf("node %s: %s", n.Name, text)
			}
		}
	}
	served, cl := 0, c.Client(1)
	for _, key := range keys {
		if r, ok := cl.Do(rig.Command{Verb: "get", Key: key}); ok && r.Word == "VALUE" {
			served++
		}
	}
	if served <= len(keys)/2 || served == len(keys) {
		t.Errorf("%d of %d keys are served", served, len(keys))
	}
	b.Kill()
	if err := b.Start(); err != nil {
		t.Fatal(err)
	}
	fresh := c.Add()
	if err := fresh.Start(); err != nil {
		t.Fatal(err)
	}
	rig.Eventually(t, rig.Slow, "one that starts again serves, and says what it lacks", lacks(b))
	if ready, text := fresh.Readyz(); ready || !strings.Contains(text, "no quorum in reach for") {
		t.Errorf("a new node has whoever replaces them one by one go on: ready %v, %s", ready, text)
	}
	fresh.Kill()

	c.Nodes[2].Kill()
	c.Nodes[3].Kill()
	rig.Eventually(t, rig.Slow, "two of six are not ready", func() error {
		if ready, text := a.Readyz(); ready {
			return errors.New(text)
		}
		return nil
	})
}
