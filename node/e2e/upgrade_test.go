//go:build linux

package e2e

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// encryptedBucket returns the settings that give nodes and commands a new, encrypted bucket.
func encryptedBucket(t *testing.T) []string {
	key := strings.Repeat("A", 43) + "="
	return []string{"KAI_CLUSTER=e2e", "KAI_BACKUP_URL=file://" + t.TempDir(), "KAI_BACKUP_KEY=" + key}
}

// TestUpgrade upgrades a cluster of the first build node by node under load, killing a node of each build on the
// way, and then grows it. The first build refuses an upgraded disk and leaves it intact.
func TestUpgrade(t *testing.T) {
	s := rig.Seed(t)
	first := rig.Older(t, rig.FirstBuild)
	c := prepare(t, 3, "KAI_PARTITIONS=64")
	for _, n := range c.Nodes {
		n.Bin = first
	}
	c.found()
	l := c.load(s, c.Nodes...)
	l.advance(t, enough)
	for i, n := range c.Nodes {
		began := time.Now()
		if err := n.Stop(); err != nil {
			t.Fatal(err)
		}
		n.Bin = ""
		c.MustStart(n)
		c.MustServe()
		t.Logf("node %s is of this build, and serves, %.1f s after it was stopped", n.Name, time.Since(began).Seconds())
		l.advance(t, enough)
		if i == 0 { // one of the first build, then one of this build
			for _, n := range []*rig.Node{c.Nodes[1], c.Nodes[0]} {
				n.Kill()
				l.advance(t, 50) // writes that the node misses
				c.MustStart(n)
			}
			c.MustServe()
		}
	}
	fourth := c.join()
	rig.Eventually(t, 2*rig.Slow, "the fourth node has its share", func() error {
		own, err := fourth.Own()
		if err == nil && (own.Partitions < 40 || own.Partitions > 56) {
			return fmt.Errorf("it holds %d of 64 partitions", own.Partitions)
		}
		return err
	})
	l.verify(t, c)

	n := c.Nodes[0]
	if err := n.Stop(); err != nil {
		t.Fatal(err)
	}
	n.Bin = first
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	rig.Eventually(t, rig.Slow, "the first build refuses what this one wrote", func() error {
		if _, ok := n.Running(); ok {
			return errors.New("it runs")
		}
		return nil
	})
	if said := n.Tail(3); !strings.Contains(said, "format 2, this build reads 1") {
		t.Errorf("the first build does not say why it refuses: %s", said)
	}
	n.Kill() // forgets it
	n.Bin = ""
	c.MustStart(n)
	l.ledger.Verify(t, c.Live())
}

func TestUpgradeAndBack(t *testing.T) { upgradeAndBack(t, rig.ReleasedBuild, 3, "always") }

func TestUpgradeAndBackFiveNodes(t *testing.T) { upgradeAndBack(t, rig.ReleasedBuild, 5, "interval") }

func TestUpgradeFromSixthRelease(t *testing.T) { upgradeFrom(t, rig.SixthRelease) }

func TestUpgradeFromFifthRelease(t *testing.T) { upgradeFrom(t, rig.FifthRelease) }

func TestUpgradeFromFourthRelease(t *testing.T) { upgradeFrom(t, rig.FourthRelease) }

func TestUpgradeFromThirdRelease(t *testing.T) { upgradeFrom(t, rig.ThirdRelease) }

func TestUpgradeFromSecondRelease(t *testing.T) { upgradeFrom(t, rig.SecondRelease) }

func TestUpgradeFromFirstRelease(t *testing.T) { upgradeFrom(t, rig.FirstRelease) }

func TestUpgradeFromEarlyBuild(t *testing.T) { upgradeFrom(t, rig.EarlyBuild) }

func upgradeFrom(t *testing.T, commit string) {
	t.Run("three nodes", func(t *testing.T) { upgradeAndBack(t, commit, 3, "always") })
	t.Run("five nodes", func(t *testing.T) { upgradeAndBack(t, commit, 5, "interval") })
	t.Run("by replacement", func(t *testing.T) { upgradeByReplacement(t, commit) })
}

// upgradeAndBack upgrades a cluster node by node under load, keeping its disks and its encrypted bucket, and then
// downgrades it. While the builds are mixed, a node of each is killed, a node of each joins, and one drains.
// Snapshots are taken at every stage, and each build restores the other's.
func upgradeAndBack(t *testing.T, commit string, nodes int, durability string) {
	released := rig.Older(t, commit)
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
		n.Use(bin, commit)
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
		n.Use(bin, commit)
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

func TestUpgradeByReplacement(t *testing.T) { upgradeByReplacement(t, rig.ReleasedBuild) }

// upgradeByReplacement upgrades as an instance refresh does: a new node joins before each old one drains and stops.
// It then downgrades in the same way.
func upgradeByReplacement(t *testing.T, commit string) {
	released := rig.Older(t, commit)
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
			n.Use(bin, commit)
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
