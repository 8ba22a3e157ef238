//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// TestWipedDisk: a node whose disk is emptied comes back as another node, at the same address. The old id
// is dead, the new one has no vote until it was let in and has pulled its share; nothing is lost.
func TestWipedDisk(t *testing.T) {
	const partitions = 64
	s := rig.Seed(t)
	c := start(t, 4, fmt.Sprintf("KAI_PARTITIONS=%d", partitions), "KAI_REPLACE_AFTER=3s")
	l := c.load(s, c.Nodes...)
	time.Sleep(time.Second)
	victim := c.Nodes[3]
	before := c.mustOwn(victim)
	victim.Kill()
	if err := os.RemoveAll(victim.Data); err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	c.MustStart(victim)
	rig.Eventually(t, rig.Slow, "the new node has its share, the old one nothing", func() error { return c.Balanced(3 * partitions) })
	t.Logf("balanced after %.1f s", time.Since(began).Seconds())
	after := c.mustOwn(victim)
	if after.ID == before.ID || after.Slot == before.Slot || after.Partitions == 0 {
		t.Errorf("before %+v, after %+v", before, after)
	}
	for _, n := range c.Nodes {
		st, err := n.Status()
		if err != nil {
			t.Fatal(err)
		}
		for _, o := range st.Nodes {
			if o.ID == before.ID && (o.Alive || o.Partitions > 0) {
				t.Errorf("node %s holds the old id for alive: %+v", n.Name, o)
			}
		}
	}
	l.verify(t, c)
}

// copyOf copies a data directory of a node that does not run.
func (c *cluster) copyOf(n *rig.Node, to string) {
	c.T.Helper()
	if err := os.RemoveAll(to); err != nil {
		c.T.Fatal(err)
	}
	if err := os.CopyFS(to, os.DirFS(n.Data)); err != nil {
		c.T.Fatal(err)
	}
}

// putBack replaces the data directory of a node by a copy.
func (c *cluster) putBack(n *rig.Node, from string) {
	c.T.Helper()
	if err := errors.Join(os.RemoveAll(n.Data), os.CopyFS(n.Data, os.DirFS(from))); err != nil {
		c.T.Fatal(err)
	}
}

// TestRolledBackDisk: a node whose disk is set back to what it was has forgotten what it acknowledged and
// promised. It must not take part: it ends with an error that says so, and serves nothing meanwhile. With
// its newer disk it is welcome again.
func TestRolledBackDisk(t *testing.T) {
	for name, starts := range map[string]int{"two starts back": 2, "one start back": 1} {
		t.Run(name, func(t *testing.T) {
			c := start(t, 3, "KAI_PARTITIONS=64")
			n := c.Nodes[2]
			older, newer := filepath.Join(c.Dir, "older"), filepath.Join(c.Dir, "newer")
			stop := func() {
				t.Helper()
				if err := n.Stop(); err != nil {
					t.Fatal(err)
				}
			}
			keys := c.fill(0, "before", 50)
			stop()
			c.copyOf(n, older)
			for i := range starts {
				c.MustStart(n)
				keys = append(keys, c.fill(2, fmt.Sprintf("after-%d", i), 50)...)
				stop()
			}
			c.copyOf(n, newer)

			c.putBack(n, older)
			c.refused(n, "rolled back")
			keys = append(keys, c.fill(0, "meanwhile", 50)...)
			c.putBack(n, newer)
			c.MustStart(n)
			c.MustServe()
			c.holds(keys)
		})
	}
}

// TestCopiedDirectory: a copy of a running node's directory is rejected, and the original serves and restarts.
func TestCopiedDirectory(t *testing.T) {
	for name, live := range map[string]bool{"copied while stopped": false, "copied while running": true} {
		t.Run(name, func(t *testing.T) {
			c := start(t, 3, "KAI_PARTITIONS=16")
			keys := c.fill(0, "before", 50)
			original, twin := c.Nodes[2], c.Add()
			if live {
				original.Pause()
				c.copyOf(original, twin.Data)
				original.Resume()
			} else {
				if err := original.Stop(); err != nil {
					t.Fatal(err)
				}
				c.copyOf(original, twin.Data)
				c.MustStart(original)
			}
			id := c.mustOwn(original).ID
			rig.Eventually(t, rig.Slow, "peers see the original", func() error { return c.knownAt(id, original.Admin()) })
			c.refused(twin, "copy")
			keys = append(keys, c.fill(2, "after", 50)...)
			if err := original.Stop(); err != nil {
				t.Fatal(err)
			}
			c.refused(twin, "copy")
			c.MustStart(original)
			c.holds(keys)
		})
	}
}

// refused starts a node that must end with a clear error, and must not answer for the cluster before.
func (c *cluster) refused(n *rig.Node, reason string) {
	c.T.Helper()
	before := len(n.Logged())
	if err := n.Start(); err != nil {
		c.T.Fatal(err)
	}
	served := 0
	rig.Eventually(c.T, 30*time.Second, "the rolled-back node ends", func() error {
		if _, ok := n.Running(); !ok {
			return nil
		}
		if cl, err := rig.Dial(n.Client()); err == nil {
			defer cl.Close()
			if r, _ := cl.Do(rig.Command{Verb: "get", Key: "after-0-1"}); r.Fate == rig.Definite {
				served++
			}
		}
		return errors.New("it runs")
	})
	var exit *exec.ExitError
	if err := n.End(0, time.Second); !errors.As(err, &exit) || exit.ExitCode() != 1 {
		c.T.Errorf("it ended with %v, wanted is exit code 1", err)
	}
	last := strings.Split(strings.TrimSpace(n.Logged()[before:]), "\n")
	if said := last[len(last)-1]; !strings.Contains(said, reason) {
		c.T.Errorf("the last line of its log does not say why: %s", said)
	}
	if served > 0 {
		c.T.Errorf("it answered %d reads before it ended", served)
	}
}

// TestNewAddress: the same disk at another address is the same node, and its peers follow.
func TestNewAddress(t *testing.T) {
	for how, end := range map[string]func(*rig.Node) error{
		"kill -9":    func(n *rig.Node) error { n.Kill(); return nil },
		"clean stop": (*rig.Node).Stop,
	} {
		t.Run(how, func(t *testing.T) {
			const partitions = 64
			s := rig.Seed(t)
			c := start(t, 3, fmt.Sprintf("KAI_PARTITIONS=%d", partitions))
			l := c.load(s, c.Nodes[:2]...)
			n := c.Nodes[2]
			before := c.mustOwn(n)
			if err := end(n); err != nil {
				t.Fatal(err)
			}
			n.IP = fmt.Sprintf("%s.%d", n.IP[:strings.LastIndex(n.IP, ".")], 100+rand.IntN(100))
			began := time.Now()
			c.MustStart(n)
			rig.Eventually(t, rig.Slow, "all know the new address", func() error {
				return errors.Join(c.Balanced(3*partitions), c.knownAt(before.ID, n.Admin()))
			})
			t.Logf("back at another address after %.1f s", time.Since(began).Seconds())
			// A quorum needs the moved node now.
			c.Nodes[0].Pause()
			rig.Eventually(t, rig.Slow, "the moved node votes at its new address", (&rig.Cluster{Nodes: []*rig.Node{n}}).Serves)
			c.Nodes[0].Resume()
			if after := c.mustOwn(n); after.ID != before.ID || after.Slot != before.Slot || after.Partitions != before.Partitions || after.Boot != before.Boot+1 {
				t.Errorf("before %+v, after %+v", before, after)
			}
			l.verify(t, c)
		})
	}
}

// knownAt reports which node does not hold the node with that id for alive at that address.
func (c *cluster) knownAt(id, admin string) error {
	for _, n := range c.Live() {
		st, err := n.Status()
		if err != nil {
			return err
		}
		for _, o := range st.Nodes {
			if o.ID == id && (o.AdminAddr != admin || !o.Alive) {
				return fmt.Errorf("node %s: %+v", n.Name, o)
			}
		}
	}
	return nil
}

// TestSlotsAreDistinct: nodes that join at the same moment claim a slot each, in a register of the cluster.
// Two of one slot would make ballots and versions that are taken for each other's.
func TestSlotsAreDistinct(t *testing.T) {
	c := start(t, 3, "KAI_PARTITIONS=64")
	c.MustStart(c.Add(), c.Add(), c.Add())
	rig.Eventually(t, rig.Slow, "every node has a slot of its own", func() error {
		for _, n := range c.Nodes {
			st, err := n.Status()
			if err != nil {
				return err
			}
			owner := map[int]string{}
			for _, o := range st.Nodes {
				if o.Slot < 0 {
					return fmt.Errorf("node %s: %s has no slot yet", n.Name, o.ID)
				}
				if other, taken := owner[o.Slot]; taken {
					t.Fatalf("node %s: slot %d is of %s and of %s", n.Name, o.Slot, other, o.ID)
				}
				owner[o.Slot] = o.ID
			}
			if len(owner) != len(c.Nodes) {
				return fmt.Errorf("node %s knows %d nodes of %d", n.Name, len(owner), len(c.Nodes))
			}
		}
		return nil
	})
	for _, n := range c.Nodes[3:] { // for good
		slot := c.mustOwn(n).Slot
		n.Kill()
		c.MustStart(n)
		rig.Eventually(t, rig.Slow, "a slot outlives its process", func() error {
			own, err := n.Own()
			if err == nil && own.Slot != slot {
				err = fmt.Errorf("node %s had slot %d, and has %d", n.Name, slot, own.Slot)
			}
			return err
		})
	}
}

// TestFoundingRace: three nodes that start in any order, one of them killed and started again while they
// found a cluster, found exactly one.
func TestFoundingRace(t *testing.T) {
	s := rig.Seed(t)
	rng := rand.New(rand.NewPCG(s, 7))
	for round := range 5 {
		t.Run(fmt.Sprint("round ", round), func(t *testing.T) {
			c := prepare(t, 3, "KAI_PARTITIONS=64")
			expect := 3 - round%2 // two of three suffice in every other round: any two may be the founders
			c.Configure(expect)
			victim := c.Nodes[rng.IntN(3)]
			for _, i := range rng.Perm(3) {
				if err := c.Nodes[i].Start(); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Duration(rng.IntN(800)) * time.Millisecond)
			}
			if round >= 2 {
				time.Sleep(time.Duration(rng.IntN(2000)) * time.Millisecond)
				victim.Kill()
				time.Sleep(time.Duration(rng.IntN(1000)) * time.Millisecond)
				if err := victim.Start(); err != nil {
					t.Fatal(err)
				}
			}
			c.MustBeReady()
			ids, founded := map[string]bool{}, 0
			for _, n := range c.Nodes {
				st, err := n.Status()
				if err != nil {
					t.Fatal(err)
				}
				ids[st.Cluster.ID] = true
				founded += strings.Count(n.Logged(), `"msg":"cluster bootstrapped"`)
			}
			if len(ids) != 1 || founded > 1 {
				t.Errorf("%d cluster ids, %d foundings: %v", len(ids), founded, ids)
			}
			c.MustServe()
		})
	}
}
