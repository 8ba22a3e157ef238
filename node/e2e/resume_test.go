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
)

// slowLoad makes a node take minutes to load the data of withBallast.
const slowLoad = "KAI_BACKUP_DOWNLOAD_RATE=64KiB"

// alone returns the settings of a node for which nothing announces others.
func (n *node) alone() []string {
	return []string{"KAI_BOOTSTRAP_EXPECT=1", "KAI_DISCOVERY=static:" + n.gossip()}
}

func (c *cluster) mustLaunch(n *node, env ...string) {
	c.t.Helper()
	if err := n.start(env...); err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) mustBecomeReady(nodes ...*node) {
	c.t.Helper()
	for _, n := range nodes {
		if err := n.awaitReady(2 * slow); err != nil {
			c.t.Fatal(err)
		}
	}
}

// resumeAlone resumes a hibernated cluster on one node, without the wait for others.
func (c *cluster) resumeAlone(n *node, env ...string) {
	c.t.Helper()
	c.mustLaunch(n, append(n.alone(), env...)...)
	c.mustBecomeReady(n)
}

// mustWaitBecause waits until a node gives a certain reason for not being ready.
func (c *cluster) mustWaitBecause(n *node, reason string) {
	c.t.Helper()
	eventually(c.t, slow, "node "+n.name+" says "+reason, func() error {
		if ready, text := n.readyz(); ready || !strings.Contains(text, reason) {
			return errors.New(text)
		}
		return nil
	})
}

// loseWithDisk kills nodes and deletes their data.
func (c *cluster) loseWithDisk(nodes ...*node) {
	c.t.Helper()
	for _, n := range nodes {
		n.kill()
		if err := os.RemoveAll(n.data); err != nil {
			c.t.Fatal(err)
		}
	}
}

// withBallast stores 12 MiB that do not compress.
func (c *cluster) withBallast() {
	c.t.Helper()
	cl, noise := c.client(0), make([]byte, 128<<10)
	for i := range 96 {
		_, _ = rand.Read(noise) // it never fails
		must(c.t, cl, "STORED", command{verb: "set", key: fmt.Sprint("ballast", i), value: hex.EncodeToString(noise)})
	}
}

// TestResumeLeavesNoSingleCopy starts one node ahead of the others, and loses it as soon as all three are ready.
func TestResumeLeavesNoSingleCopy(t *testing.T) {
	for name, startFirst := range map[string]func(*cluster){
		"it waits": func(c *cluster) {
			c.mustLaunch(c.nodes[0])
			c.mustWaitBecause(c.nodes[0], "waiting for more nodes before resuming")
		},
		"it resumes alone": func(c *cluster) { c.resumeAlone(c.nodes[0]) },
	} {
		t.Run(name, func(t *testing.T) {
			c := hibernating(t, 3, "file://"+t.TempDir())
			keys := c.fill(0, "old", 100)
			c.hibernate(3)
			c.destroy()
			startFirst(c)
			c.mustStart(c.nodes[1:]...)
			c.mustBecomeReady(c.nodes[0])
			keys = append(keys, c.fill(1, "new", 100)...)
			c.loseWithDisk(c.nodes[0])
			c.mustServe()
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
	c.mustLaunch(c.nodes[2], slowLoad)
	c.mustStart(c.nodes[:2]...)
	c.mustWaitBecause(c.nodes[2], "is loading snapshot")
	c.loseWithDisk(c.nodes[2])
	c.mustLaunch(c.nodes[2])
	c.mustBecomeReady(c.nodes[2])
	keys = append(keys, c.fill(1, "new", 100)...)
	c.loseWithDisk(c.nodes[0])
	c.mustServe()
	c.holds(keys)
}

// TestResumeSurvivesCrashes destroys a node that loads alone, and then two of three. Nobody runs a command.
func TestResumeSurvivesCrashes(t *testing.T) {
	c := hibernating(t, 3, "file://"+t.TempDir())
	survivor, victims := c.nodes[0], c.nodes[1:]
	keys := c.fill(0, "key", 100)
	c.withBallast()
	c.hibernate(3)
	c.destroy()

	c.mustLaunch(victims[0], append(victims[0].alone(), slowLoad)...)
	c.mustWaitBecause(victims[0], "is loading snapshot")
	c.loseWithDisk(victims[0])

	c.mustLaunch(survivor)
	for _, n := range victims {
		c.mustLaunch(n, slowLoad)
	}
	c.mustWaitBecause(survivor, "waiting for the other nodes to load it")
	survivor.kill() // a restart keeps the cluster provisional
	c.mustLaunch(survivor)
	c.mustWaitBecause(survivor, "waiting for the other nodes to load it")
	c.loseWithDisk(victims...)

	for _, n := range victims {
		c.mustLaunch(n)
	}
	c.mustBecomeReady(c.nodes...)
	c.mustBeGeneration(2)
	c.holds(keys)
}

// TestOldDisksResumeDuringALoad starts the old nodes while an empty one is loading. It must join them instead.
func TestOldDisksResumeDuringALoad(t *testing.T) {
	c := hibernating(t, 4, "file://"+t.TempDir())
	old, newcomer := c.nodes[:3], c.nodes[3]
	keys := c.fill(0, "key", 100)
	c.withBallast()
	c.hibernate(3)
	c.mustLaunch(newcomer, append(newcomer.alone(), slowLoad)...)
	c.mustWaitBecause(newcomer, "is loading snapshot")
	c.mustStart(old...)
	c.mustBecomeReady(newcomer)
	c.mustBeGeneration(1)
	c.holds(keys)
}

// TestResumeWithAnOlderRelease resumes on empty nodes of which one knows no provisional clusters.
func TestResumeWithAnOlderRelease(t *testing.T) {
	earlier := older(t, secondRelease)
	c := prepare(t, 3, withBucket("file://"+t.TempDir(), "KAI_HIBERNATE=true")...)
	for _, n := range c.nodes {
		n.bin = earlier
	}
	keys := c.found().fill(0, "key", 100)
	c.hibernate(3)
	c.destroy()
	c.nodes[0].bin, c.nodes[1].bin = "", ""
	c.mustStart(c.nodes...)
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
	for _, n := range c.nodes {
		c.mustLaunch(n, slowLoad, "KAI_DRAIN_TIMEOUT=1h")
	}
	for _, n := range c.nodes {
		c.mustWaitBecause(n, "is loading snapshot")
	}
	c.stopTogether(c.nodes...)
	c.destroy()
	c.mustStart(c.nodes...)
	c.mustBeGeneration(2)
	c.holds(keys)
}

// TestOneDiskOutlivesTheSnapshot follows the advice of an old node whose peers and whose snapshot are gone.
func TestOneDiskOutlivesTheSnapshot(t *testing.T) {
	dir := t.TempDir()
	c := hibernating(t, 3, "file://"+dir, "KAI_QUORUM=3:1:3") // every disk has every write
	keys := c.fill(0, "key", 100)
	c.hibernate(3)
	c.loseWithDisk(c.nodes[1:]...)
	for _, name := range []string{"packs", "snapshots"} {
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	last := c.nodes[0]
	c.mustLaunch(last, "KAI_REPLACE_AFTER=1s")
	eventually(t, slow, "the node names the way out", func() error {
		if !strings.Contains(last.logged(), "KAI_HIBERNATE=false") {
			return errors.New(last.tail(3))
		}
		return nil
	})
	c.mustWaitBecause(last, "the cluster is hibernating")
	last.kill()
	c.mustLaunch(last, "KAI_REPLACE_AFTER=1s", "KAI_HIBERNATE=false")
	eventually(t, slow, "all partitions count as lost", func() error {
		if _, text := last.readyz(); !strings.Contains(text, "no quorum") || strings.Contains(text, "hibernating") {
			return errors.New(text)
		}
		lost, err := console.Client{Addr: last.admin()}.Lost(t.Context())
		if err == nil && len(lost.Partitions) != 16 {
			err = fmt.Errorf("%d partitions", len(lost.Partitions))
		}
		return err
	})
	c.mustKai("recover", "--confirm", "e2e", "--admin", last.admin())
	c.mustBecomeReady(last)
	c.holds(keys)
}
