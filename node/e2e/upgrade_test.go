//go:build linux

package e2e

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"kai/node/internal/test/rig"
)

// encryptedBucket returns the settings that give nodes and commands a new, encrypted bucket.
func encryptedBucket(t *testing.T) []string {
	key := strings.Repeat("A", 43) + "="
	return []string{"KAI_CLUSTER=e2e", "KAI_BACKUP_URL=file://" + t.TempDir(), "KAI_BACKUP_KEY=" + key}
}

// useBuild selects the build of all nodes: the given one, or this one if bin is empty.
func (c *cluster) useBuild(bin string) {
	for _, n := range c.Nodes {
		n.Bin = bin
	}
}

func TestUpgradeAndBack(t *testing.T) { upgradeAndBack(t, 3, "always") }

func TestUpgradeAndBackFiveNodes(t *testing.T) { upgradeAndBack(t, 5, "interval") }

// upgradeAndBack upgrades a cluster node by node under load, keeping its disks and its encrypted bucket, and then
// downgrades it. While the builds are mixed, a node of each is killed, a node of each joins, and one drains.
// Snapshots are taken at every stage, and each build restores the other's.
func upgradeAndBack(t *testing.T, nodes int, durability string) {
	released := rig.Released(t)
	s := rig.Seed(t)
	env := encryptedBucket(t)
	c := prepare(t, nodes, append(env, "KAI_PARTITIONS=64", "KAI_DURABILITY="+durability,
		"KAI_DRAIN_TIMEOUT=0s", "KAI_BACKUP_INTERVAL=0s")...)
	for _, n := range c.Nodes {
		n.Bin = released
	}
	c.found()
	l := c.load(s, c.Nodes...)
	snapshot := func(name, taker string, asked *rig.Node, reader string) {
		t.Helper()
		commandOf(t, taker, env, "backup", "create", "--name", name, "--admin", asked.Admin(), "--wait", "2m")
		commandOf(t, reader, env, "backup", "drill", name)
	}
	l.advance(t, enough)
	snapshot("before", released, c.Nodes[0], "")
	change := func(n *rig.Node, bin string) {
		t.Helper()
		from := l.History.Now()
		if err := n.Stop(); err != nil {
			t.Fatal(err)
		}
		n.Use(bin)
		c.MustStart(n)
		c.MustServe()
		l.History.Fault(from, "node %s gets another build", n.Name)
	}
	first, last := c.Nodes[0], c.Nodes[nodes-1]
	for _, n := range c.Nodes[:nodes/2+1] {
		change(n, "")
	}
	for _, n := range []*rig.Node{first, last} {
		from := l.History.Now()
		n.Kill()
		l.advance(t, 50) // writes that the node misses
		c.MustStart(n)
		c.MustServe()
		l.History.Fault(from, "kill -9 %s", n.Name)
	}
	snapshot("mixed-1", "", last, released)
	snapshot("mixed-2", released, first, "")
	for _, bin := range []string{released, ""} {
		n := c.Add()
		n.Use(bin)
		c.MustStart(n)
		rig.Eventually(t, 2*rig.Slow, "the node that joined has its share", func() error { return c.Balanced(3 * 64) })
	}
	commandOf(t, "", nil, "drain", "--admin", c.Nodes[nodes].Admin())
	for _, n := range c.Nodes {
		if n.Bin != "" {
			change(n, "")
		}
	}
	snapshot("upgraded", "", first, released)
	commandOf(t, "", env, "backup", "drill", "before")
	l.verify(t, c)

	l = c.load(s+1, c.Nodes...)
	for _, n := range c.Nodes {
		if n == last {
			n.Kill() // a downgrade often follows a crash
		}
		change(n, released)
	}
	snapshot("downgraded", released, first, "")
	l.verify(t, c)
	change(first, "") // and forward again, on a disk that both have written to
	l.ledger.Verify(t, c.Live())
}

// commandOf runs a command of the given build, or of this build if bin is empty, and returns its standard output.
func commandOf(t *testing.T, bin string, env []string, args ...string) string {
	t.Helper()
	bin = cmp.Or(bin, os.Getenv("KAI_E2E_BIN"))
	cmd := exec.Command(bin, args...)
	cmd.Env = append(rig.Foreign(os.Environ()), env...)
	var messages strings.Builder
	cmd.Stderr = &messages
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %s: %v: %s%.2000s", filepath.Base(bin), strings.Join(args, " "), err, &messages, out)
	}
	return string(out)
}

// TestUpgradeByReplacement upgrades as an instance refresh does: a new node joins before each old one drains and stops.
// It then downgrades in the same way.
func TestUpgradeByReplacement(t *testing.T) {
	released := rig.Released(t)
	s := rig.Seed(t)
	const limit = 2 * rig.Slow
	c := prepare(t, 3, "KAI_PARTITIONS=64", "KAI_DRAIN_TIMEOUT="+limit.String())
	for _, n := range c.Nodes {
		n.Bin = released
	}
	c.found()
	for _, bin := range []string{"", released} {
		l := c.load(s, c.Nodes...)
		for _, old := range c.Live() {
			from := l.History.Now()
			n := c.Add()
			n.Use(bin)
			n.Env = append(n.Env, "KAI_DISCOVERY=static:"+old.Gossip()) // the founders are gone in the end
			c.MustStart(n)
			rig.Eventually(t, limit, "the node that joined has its share", func() error { return c.Balanced(3 * 64) })
			l.History.Fault(from, "node %s joins", n.Name)
			from = l.History.Now()
			c.leave(old, limit)
			l.History.Fault(from, "node %s leaves", old.Name)
			if len(c.Live()) != 3 {
				t.Fatalf("%d nodes are left", len(c.Live()))
			}
		}
		l.verify(t, c)
	}
}
