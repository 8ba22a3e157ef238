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
	wanted(t)
	for _, f := range []struct {
		name  string
		begin func(*testing.T, *node) (end func() error)
	}{
		{"stutter", stutter},
		{"starved", starve},
		{"paused", func(_ *testing.T, n *node) func() error {
			n.pause()
			return func() error {
				n.resume()
				return nil
			}
		}},
		{"frozen disk", func(t *testing.T, n *node) func() error {
			restore := tamperSyncs(t, n, fmt.Sprint("delay_enter=", (sickFor+time.Second/2).Microseconds()))
			return func() error {
				restore()
				return nil
			}
		}},
		{"killed", func(_ *testing.T, n *node) func() error {
			n.kill()
			return func() error { return n.start() }
		}},
	} {
		t.Run(f.name, func(t *testing.T) {
			c := start(t, 3)
			c.staysExact(func() func() error { return f.begin(t, c.nodes[2]) })
		})
	}
	t.Run("outgoing loss", func(t *testing.T) {
		oneWayLoss(t, func(w *network, sick, other *node) error { return w.drop(other, sick) })
	})
	t.Run("incoming loss", func(t *testing.T) {
		oneWayLoss(t, func(w *network, sick, other *node) error { return w.drop(sick, other) })
	})
}

// staysExact runs clients on the first two nodes before, during and after a fault, and verifies their results.
func (c *cluster) staysExact(begin func() (end func() error)) {
	c.awaitLinks()
	c.mustServe()
	l := c.startExactLoad(0, 1)
	l.run(time.Second / 2)
	end := begin()
	l.run(sickFor)
	if err := end(); err != nil {
		c.t.Fatal(err)
	}
	l.run(recoveryFor)
	l.stop()
	if !c.t.Failed() { // after an error, the expected values are unknown
		l.verify(c.client(0))
		l.verify(c.client(1))
	}
}

// stutter stops the node for 200 ms of every 500.
func stutter(t *testing.T, n *node) (end func() error) {
	done := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		for {
			n.pause()
			time.Sleep(200 * time.Millisecond)
			n.resume()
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
func starve(t *testing.T, n *node) (end func() error) {
	needsRoot(t, "make a cgroup")
	pid, _ := n.running()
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
func oneWayLoss(t *testing.T, drop func(w *network, sick, other *node) error) {
	needsRoot(t, "make network namespaces")
	needsTool(t, "ip", "iproute2")
	needsTool(t, "nsenter", "util-linux")
	if os.Getenv(insideNamespace) == "" {
		inNamespace(t)
		return
	}
	c := prepare(t, 3)
	w := wire(t, c)
	c.found().staysExact(func() func() error {
		if err := errors.Join(drop(w, c.nodes[2], c.nodes[0]), drop(w, c.nodes[2], c.nodes[1])); err != nil {
			t.Fatal(err)
		}
		return func() error { return w.heal(c) }
	})
}

// TestWritesFailFastWithoutQuorum checks that a node which knows that its peers are down refuses writes for that
// reason, not after a timeout, and that the refused writes have no effect.
func TestWritesFailFastWithoutQuorum(t *testing.T) {
	c := start(t, 3)
	keys := c.fill(0, "before", 30)
	c.nodes[1].kill()
	c.nodes[2].kill()
	cl := c.client(0)
	failsFast := func(q command) error {
		if r, _ := cl.do(q); r.fate != notApplied || !strings.Contains(r.why, "quorum is down") {
			return fmt.Errorf("%s %s: %s%s", q.verb, q.key, r.word, r.why)
		}
		return nil
	}
	c.awaitLinks()
	eventually(t, slow, "the node reports that the quorum is down", func() error {
		return failsFast(command{verb: "set", key: "probe", value: "1"})
	})
	verbs := []string{"set", "replace", "append", "cas", "incr", "delete"}
	for i, key := range keys {
		if err := failsFast(command{verb: verbs[i%len(verbs)], key: key, value: "x", token: 1, delta: 1}); err != nil {
			t.Fatal(err)
		}
	}
	c.again()
	c.holds(keys)
}
