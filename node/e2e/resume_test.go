//go:build linux

package e2e

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"kai/node/console"
	"kai/node/internal/test/rig"
)

// slowLoad makes a node take minutes to load the data of withBallast.
const slowLoad = "KAI_BACKUP_DOWNLOAD_RATE=64KiB"

// alone returns the settings of a node for which nothing announces others.
func alone(n *rig.Node) []string {
	return []string{"KAI_BOOTSTRAP_EXPECT=1", "KAI_DISCOVERY=static:" + n.Gossip()}
}

func (c *cluster) mustBecomeReady(nodes ...*rig.Node) {
	c.T.Helper()
	for _, n := range nodes {
		if err := n.AwaitReady(2 * rig.Slow); err != nil {
			c.T.Fatal(err)
		}
	}
}

// resumeAlone resumes a hibernated cluster on one node, without the wait for others.
func (c *cluster) resumeAlone(n *rig.Node, env ...string) {
	c.T.Helper()
	c.MustLaunch(n, append(alone(n), env...)...)
	c.mustBecomeReady(n)
}

// mustWaitBecause waits until a node gives a certain reason for not being ready.
func (c *cluster) mustWaitBecause(n *rig.Node, reason string) {
	c.T.Helper()
	rig.Eventually(c.T, rig.Slow, "node "+n.Name+" says "+reason, func() error {
		if ready, text := n.Readyz(); ready || !strings.Contains(text, reason) {
			return errors.New(text)
		}
		return nil
	})
}

// loseWithDisk kills nodes and deletes their data.
func (c *cluster) loseWithDisk(nodes ...*rig.Node) {
	c.T.Helper()
	for _, n := range nodes {
		n.Kill()
		if err := os.RemoveAll(n.Data); err != nil {
			c.T.Fatal(err)
		}
	}
}

// withBallast stores 12 MiB that do not compress.
func (c *cluster) withBallast() {
	c.T.Helper()
	cl, noise := c.Client(0), make([]byte, 128<<10)
	for i := range 96 {
		_, _ = rand.Read(noise) // it never fails
		must(c.T, cl, "STORED", rig.Command{Verb: "set", Key: fmt.Sprint("ballast", i), Value: hex.EncodeToString(noise)})
	}
}

// TestResumeLeavesNoSingleCopy starts one node ahead of the others, and loses it as soon as all three are ready.
func TestResumeLeavesNoSingleCopy(t *testing.T) {
	for name, startFirst := range map[string]func(*cluster){
		"it waits": func(c *cluster) {
			c.MustLaunch(c.Nodes[0])
			c.mustWaitBecause(c.Nodes[0], "waiting for more nodes before resuming")
		},
		"it resumes alone": func(c *cluster) { c.resumeAlone(c.Nodes[0]) },
	} {
		t.Run(name, func(t *testing.T) {
			c := hibernating(t, 3, "file://"+t.TempDir())
			keys := c.fill(0, "old", 100)
			c.hibernate(3)
			c.destroy()
			startFirst(c)
			c.MustStart(c.Nodes[1:]...)
			c.mustBecomeReady(c.Nodes[0])
			keys = append(keys, c.fill(1, "new", 100)...)
			c.loseWithDisk(c.Nodes[0])
			c.MustServe()
			c.holds(keys)
		})
	}
}

// TestResumeReplacesANodeLostInTheLoad lets two of three nodes finish, and loses one of them once a third is ready.
func TestResumeReplacesANodeLostInTheLoad(t *testing.T) {
	c := hibernating(t, 3, "file://"+t.TempDir(), "KAI_REPLACE_AFTER=10s")
	keys := c.fill(0, "old", 100)
	c.withBallast()
	c.hibernate(3)
	c.destroy()
	c.MustLaunch(c.Nodes[2], slowLoad)
	c.MustStart(c.Nodes[:2]...)
	c.mustWaitBecause(c.Nodes[2], "is loading snapshot")
	c.loseWithDisk(c.Nodes[2])
	c.MustLaunch(c.Nodes[2])
	c.mustBecomeReady(c.Nodes[2])
	keys = append(keys, c.fill(1, "new", 100)...)
	c.loseWithDisk(c.Nodes[0])
	c.MustServe()
	c.holds(keys)
}

// TestResumeSurvivesCrashes destroys a node that loads alone, and then two of three. Nobody runs a command.
func TestResumeSurvivesCrashes(t *testing.T) {
	c := hibernating(t, 3, "file://"+t.TempDir())
	survivor, victims := c.Nodes[0], c.Nodes[1:]
	keys := c.fill(0, "key", 100)
	c.withBallast()
	c.hibernate(3)
	c.destroy()

	c.MustLaunch(victims[0], append(alone(victims[0]), slowLoad)...)
	c.mustWaitBecause(victims[0], "is loading snapshot")
	c.loseWithDisk(victims[0])

	c.MustLaunch(survivor)
	for _, n := range victims {
		c.MustLaunch(n, slowLoad)
	}
	c.mustWaitBecause(survivor, "waiting for the other nodes to load it")
	survivor.Kill() // a restart keeps the cluster provisional
	c.MustLaunch(survivor)
	c.mustWaitBecause(survivor, "waiting for the other nodes to load it")
	c.loseWithDisk(victims...)

	for _, n := range victims {
		c.MustLaunch(n)
	}
	c.mustBecomeReady(c.Nodes...)
	c.mustBeGeneration(2)
	c.holds(keys)
}

// TestOldDisksResumeDuringALoad starts the old nodes while an empty one is loading. It must join them instead.
func TestOldDisksResumeDuringALoad(t *testing.T) {
	c := hibernating(t, 4, "file://"+t.TempDir())
	old, newcomer := c.Nodes[:3], c.Nodes[3]
	keys := c.fill(0, "key", 100)
	c.withBallast()
	c.hibernate(3)
	c.MustLaunch(newcomer, append(alone(newcomer), slowLoad)...)
	c.mustWaitBecause(newcomer, "is loading snapshot")
	c.MustStart(old...)
	c.mustBecomeReady(newcomer)
	c.mustBeGeneration(1)
	c.holds(keys)
}

// TestResumeWithAReleasedNode resumes a cluster of the release on empty nodes of both builds.
func TestResumeWithAReleasedNode(t *testing.T) {
	earlier := rig.Released(t)
	c := prepare(t, 3, withBucket("file://"+t.TempDir(), "KAI_HIBERNATE=true")...)
	for _, n := range c.Nodes {
		n.Bin = earlier
	}
	keys := c.found().fill(0, "key", 100)
	c.hibernate(3)
	c.destroy()
	c.Nodes[0].Bin, c.Nodes[1].Bin = "", ""
	c.MustStart(c.Nodes...)
	c.mustBeGeneration(2)
	c.holds(keys)
}

// TestStopDuringALoadKeepsTheHibernation scales a group back to zero while it loads.
func TestStopDuringALoadKeepsTheHibernation(t *testing.T) {
	c := hibernating(t, 3, "file://"+t.TempDir())
	keys := c.fill(0, "key", 100)
	c.withBallast()
	c.hibernate(3)
	c.destroy()
	for _, n := range c.Nodes {
		c.MustLaunch(n, slowLoad, "KAI_DRAIN_TIMEOUT=1h")
	}
	for _, n := range c.Nodes {
		c.mustWaitBecause(n, "is loading snapshot")
	}
	c.stopTogether(c.Nodes...)
	c.destroy()
	c.MustStart(c.Nodes...)
	c.mustBeGeneration(2)
	c.holds(keys)
}

// TestOneDiskOutlivesTheSnapshot follows the advice of an old node whose peers and whose snapshot are gone.
func TestOneDiskOutlivesTheSnapshot(t *testing.T) {
	dir := t.TempDir()
	c := hibernating(t, 3, "file://"+dir, "KAI_QUORUM=3:1:3") // every disk has every write
	keys := c.fill(0, "key", 100)
	c.hibernate(3)
	c.loseWithDisk(c.Nodes[1:]...)
	for _, name := range []string{"packs", "snapshots"} {
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	last := c.Nodes[0]
	c.MustLaunch(last, "KAI_REPLACE_AFTER=1s")
	rig.Eventually(t, rig.Slow, "the node names the way out", func() error {
		if !strings.Contains(last.Logged(), "KAI_HIBERNATE=false") {
			return errors.New(last.Tail(3))
		}
		return nil
	})
	c.mustWaitBecause(last, "the cluster is hibernating")
	last.Kill()
	c.MustLaunch(last, "KAI_REPLACE_AFTER=1s", "KAI_HIBERNATE=false")
	rig.Eventually(t, rig.Slow, "all partitions count as lost", func() error {
		if _, text := last.Readyz(); !strings.Contains(text, "no quorum") || strings.Contains(text, "hibernating") {
			return errors.New(text)
		}
		lost, err := console.Client{Addr: last.Admin()}.Lost(t.Context())
		if err == nil && len(lost.Partitions) != 16 {
			err = fmt.Errorf("%d partitions", len(lost.Partitions))
		}
		return err
	})
	c.MustKai("recover", "--confirm", "e2e", "--admin", last.Admin())
	c.mustBecomeReady(last)
	c.holds(keys)
}
