//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// planner is the node whose turn it is to plan: the first of the live ones by id.
func (c *cluster) planner() *rig.Node {
	c.T.Helper()
	return slices.MinFunc(c.Live(), func(a, b *rig.Node) int {
		return strings.Compare(c.mustOwn(a).ID, c.mustOwn(b).ID)
	})
}

// moves counts the configurations that a node has had decided, if it logs at debug.
func moves(n *rig.Node) int { return strings.Count(n.Logged(), `"msg":"partition moves"`) }

// amid waits until partitions move to a node that joins, some have arrived, and most have not.
func (c *cluster) amid(newcomer *rig.Node) {
	c.T.Helper()
	for end := time.Now().Add(rig.Slow); ; time.Sleep(5 * time.Millisecond) {
		if s, err := newcomer.Status(); err == nil && s.Moving > 0 {
			for _, o := range s.Nodes {
				if o.ID == s.NodeID && o.Partitions > 3 {
					return
				}
			}
		}
		if time.Now().After(end) {
			c.T.Fatalf("no partition moves to node %s", newcomer.Name)
		}
	}
}

// waitsFor is what a node that drives a move logs of a member that does not pull.
var waitsFor = regexp.MustCompile(`node (\w+) has not pulled partition (\d+): unreachable`)

// TestDriverDies kills, while partitions move to a node that joins, first the node that planned that, and
// in a second go one that drives moves. The others finish without it, and it comes back.
func TestDriverDies(t *testing.T) {
	const partitions = 128
	s := rig.Seed(t)
	// Not replaced meanwhile: who is dead stays a member of what does not move away from it.
	c := start(t, 3, fmt.Sprintf("KAI_PARTITIONS=%d", partitions), "KAI_MOVES=2", "KAI_LOG_LEVEL=debug",
		"KAI_TRANSFER_RATE=1MiB") // so that the moves last until the kill
	l := c.load(s, c.Nodes...)
	for _, part := range []string{"planner", "driver"} {
		planner := c.planner()
		newcomer := c.Add()
		if err := newcomer.Start(); err != nil {
			t.Fatal(err)
		}
		c.amid(newcomer)
		victim := planner
		if part == "driver" {
			// The one that has most moves behind it, but the planner, has one before it.
			victim = slices.MaxFunc(c.Nodes[:3], func(a, b *rig.Node) int {
				if a == planner || b == planner {
					return map[bool]int{true: -1, false: 1}[a == planner]
				}
				return moves(a) - moves(b)
			})
		}
		dead, err := victim.Status()
		if err != nil {
			t.Fatal(err)
		}
		from := l.History.Now()
		victim.Kill()
		died := time.Now()
		st, err := newcomer.Status()
		if err != nil {
			t.Fatal(err)
		}
		own := c.mustOwn(newcomer).Partitions
		if least := 3 * partitions / len(c.Nodes) * 9 / 10; own >= least {
			t.Fatalf("the newcomer held %d of its %d partitions when the %s died: too late to show anything", own, least, part)
		}
		rig.Eventually(t, rig.Slow, "the others finish", func() error { return c.finished(newcomer, partitions, dead.NodeID) })
		t.Logf("the %s dies with %d partitions on their way and %d arrived; the others finish in %.1f s", part, st.Moving, own, time.Since(died).Seconds())
		l.History.Fault(from, "kill -9 the %s", part)
		c.MustStart(victim)
		rig.Eventually(t, rig.Slow, "shares", func() error { return c.Balanced(3 * partitions) })
	}
	l.verify(t, c)
}

// finished reports why moves still go on, or that the dead node still has more than its share. The live nodes keep
// their surplus until it is back. A move to the dead node itself may also wait until then.
func (c *cluster) finished(newcomer *rig.Node, partitions int, dead string) error {
	var errs []error
	waits := map[string]bool{} // partitions
	for _, n := range c.Live() {
		for _, word := range waitsFor.FindAllStringSubmatch(n.Logged(), -1) {
			if word[1] == dead {
				waits[word[2]] = true
			}
		}
	}
	for _, n := range c.Live() {
		st, err := n.Status()
		if err == nil && st.Moving > len(waits) {
			err = fmt.Errorf("node %s: %d partitions move", n.Name, st.Moving)
		}
		errs = append(errs, err)
	}
	st, err := newcomer.Status()
	most := 3 * partitions / len(c.Nodes) * 11 / 10
	for _, n := range st.Nodes {
		if n.ID == dead && n.Partitions > most {
			err = fmt.Errorf("the dead node holds %d partitions, and its share is at most %d", n.Partitions, most)
		}
	}
	return errors.Join(append(errs, err)...)
}

// TestRollingRestart restarts all nodes, one after the other, with SIGTERM and under load: three, which
// cannot hand over, and four, which do. Clients hear nothing worse than a SERVER_ERROR that tells what
// they may do; a connection breaks only if it is to the node that ends.
func TestRollingRestart(t *testing.T) {
	for _, nodes := range []int{3, 4} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			const partitions = 64
			s := rig.Seed(t)
			c := start(t, nodes, fmt.Sprintf("KAI_PARTITIONS=%d", partitions))
			rig.Eventually(t, rig.Slow, "shares", func() error { return c.Balanced(3 * partitions) })
			l := c.load(s, c.Nodes...)
			began := time.Now()
			c.roll(l, 3*partitions, rig.Slow)
			t.Logf("all %d nodes restarted after %.1f s; %d connections broke in the middle of a command", nodes, time.Since(began).Seconds(), len(l.History.Broken))
			l.verify(t, c)
			if most := nodes * l.Clients; len(l.History.Broken) > most {
				t.Errorf("%d commands got no reply, but a client has one at a time and meets %d restarts: %q", len(l.History.Broken), nodes, l.History.Broken)
			}
		})
	}
}

// roll restarts all nodes, each when the one before has its share again.
func (c *cluster) roll(l *load, replicas int, limit time.Duration) {
	c.T.Helper()
	for _, n := range c.Live() {
		from, before := l.History.Now(), len(n.Logged())
		if err := n.End(syscall.SIGTERM, limit); err != nil {
			c.T.Fatalf("node %s stops: %v", n.Name, err)
		}
		if drained := strings.Contains(n.Logged()[before:], `"msg":"drained"`); drained != (len(c.Live()) >= 3) {
			c.T.Errorf("node %s handed over: %v, with %d others", n.Name, drained, len(c.Live()))
		}
		c.MustStart(n)
		rig.Eventually(c.T, limit, "shares", func() error { return c.Balanced(replicas) })
		l.History.Fault(from, "restart %s", n.Name)
	}
}
