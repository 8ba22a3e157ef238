//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"kai/node/internal/test/cgroup"
	"kai/node/internal/test/rig"
)

const (
	// sickFor exceeds the request timeout, so that a request which waits for the sick node fails.
	sickFor = 3 * time.Second
	// recoveryFor is how long the clients continue afterwards, while the node finishes what it had begun.
	recoveryFor = 1500 * time.Millisecond
)

// TestSickNode checks that clients of two healthy nodes see no error, and that every mutation is applied exactly once,
// whatever happens to the third node. Each fault meets a new cluster, in which that node still coordinates its share.
func TestSickNode(t *testing.T) {
	rig.Wanted(t)
	for _, f := range []struct {
		name  string
		begin func(*testing.T, *rig.Node) (end func() error)
	}{
		{"stutter", stutter},
		{"starved", starve},
		{"paused", func(_ *testing.T, n *rig.Node) func() error {
			n.Pause()
			return func() error {
				n.Resume()
				return nil
			}
		}},
		{"frozen disk", func(t *testing.T, n *rig.Node) func() error {
			restore := tamperSyncs(t, n, fmt.Sprint("delay_enter=", (sickFor+time.Second/2).Microseconds()))
			return func() error {
				restore()
				return nil
			}
		}},
		{"killed", func(_ *testing.T, n *rig.Node) func() error {
			n.Kill()
			return func() error { return n.Start() }
		}},
	} {
		t.Run(f.name, func(t *testing.T) {
			c := start(t, 3)
			c.staysExact(func() func() error { return f.begin(t, c.Nodes[2]) })
		})
	}
	t.Run("outgoing loss", func(t *testing.T) {
		oneWayLoss(t, func(w *rig.Network, sick, other *rig.Node) error { return w.Drop(other, sick) })
	})
	t.Run("incoming loss", func(t *testing.T) {
		oneWayLoss(t, func(w *rig.Network, sick, other *rig.Node) error { return w.Drop(sick, other) })
	})
}

// staysExact runs clients on the first two nodes before, during and after a fault, and verifies their results.
func (c *cluster) staysExact(begin func() (end func() error)) {
	c.awaitLinks()
	c.MustServe()
	l := c.startExactLoad(0, 1)
	l.run(time.Second / 2)
	end := begin()
	l.run(sickFor)
	if err := end(); err != nil {
		c.T.Fatal(err)
	}
	l.run(recoveryFor)
	l.stop()
	if !c.T.Failed() { // after an error, the expected values are unknown
		l.verify(c.Client(0))
		l.verify(c.Client(1))
	}
}

// stutter stops the node for 200 ms of every 500.
func stutter(t *testing.T, n *rig.Node) (end func() error) {
	done := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		for {
			n.Pause()
			time.Sleep(200 * time.Millisecond)
			n.Resume()
			select {
			case <-done:
				return
			case <-t.Context().Done():
				return
			case <-time.After(300 * time.Millisecond):
			}
		}
	})
	return func() error {
		close(done)
		running.Wait()
		return nil
	}
}

// starve limits the node to 2% of a core.
func starve(t *testing.T, n *rig.Node) (end func() error) {
	rig.NeedsRoot(t, "make a cgroup")
	pid, _ := n.Running()
	group, err := cgroup.LimitCPU(fmt.Sprint("kai-e2e-", pid), 2)
	if err != nil {
		t.Skipf("SKIPPED: this machine cannot limit processor time with a cgroup: %v", err)
	}
	t.Cleanup(func() { _ = group.Remove() }) // in case the test ends early
	if err := group.Add(pid); err != nil {
		t.Skipf("SKIPPED: this machine cannot move a process into a cgroup: %v", err)
	}
	return group.Remove
}

// oneWayLoss has drop cut one direction between the third node and each of the others.
func oneWayLoss(t *testing.T, drop func(w *rig.Network, sick, other *rig.Node) error) {
	rig.NeedsRoot(t, "make network namespaces")
	rig.NeedsTool(t, "ip", "iproute2")
	rig.NeedsTool(t, "nsenter", "util-linux")
	if os.Getenv(rig.InsideNamespace) == "" {
		rig.InNamespace(t)
		return
	}
	c := prepare(t, 3)
	w := rig.Wire(t, c.Cluster)
	c.found().staysExact(func() func() error {
		if err := errors.Join(drop(w, c.Nodes[2], c.Nodes[0]), drop(w, c.Nodes[2], c.Nodes[1])); err != nil {
			t.Fatal(err)
		}
		return func() error { return w.Heal(c.Cluster) }
	})
}

// TestWritesFailFastWithoutQuorum checks that a node which knows that its peers are down refuses writes for that
// reason, not after a timeout, and that the refused writes have no effect.
func TestWritesFailFastWithoutQuorum(t *testing.T) {
	c := start(t, 3)
	keys := c.fill(0, "before", 30)
	c.Nodes[1].Kill()
	c.Nodes[2].Kill()
	cl := c.Client(0)
	failsFast := func(q rig.Command) error {
		if r, _ := cl.Do(q); r.Fate != rig.NotApplied || !strings.Contains(r.Why, "quorum is down") {
			return fmt.Errorf("%s %s: %s%s", q.Verb, q.Key, r.Word, r.Why)
		}
		return nil
	}
	c.awaitLinks()
	rig.Eventually(t, rig.Slow, "the node reports that the quorum is down", func() error {
		return failsFast(rig.Command{Verb: "set", Key: "probe", Value: "1"})
	})
	verbs := []string{"set", "replace", "append", "cas", "incr", "delete"}
	for i, key := range keys {
		if err := failsFast(rig.Command{Verb: verbs[i%len(verbs)], Key: key, Value: "x", Token: 1,
			Delta: 1}); err != nil {
			t.Fatal(err)
		}
	}
	c.Again()
	c.holds(keys)
}
