//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/test/rig"
)

// useBuild selects the build of all nodes: the given one, or this one if bin is empty.
func (c *cluster) useBuild(bin string) {
	for _, n := range c.Nodes {
		n.Bin = bin
	}
}

func TestUpgradeOpensFormats(t *testing.T) { upgradeFormats(t, rig.ReleasedBuild) }

func TestUpgradeOpensFormatsOfSixthRelease(t *testing.T) { upgradeFormats(t, rig.SixthRelease) }

func TestUpgradeOpensFormatsOfFifthRelease(t *testing.T) { upgradeFormats(t, rig.FifthRelease) }

func TestUpgradeOpensFormatsOfFourthRelease(t *testing.T) { upgradeFormats(t, rig.FourthRelease) }

func TestUpgradeOpensFormatsOfThirdRelease(t *testing.T) { upgradeFormats(t, rig.ThirdRelease) }

// upgradeFormats has a release write the formats that 0.3.0 introduced: a hibernation that reuses the packs of an
// earlier generation (snapshot 4), and disks whose base files are still being loaded (table 3). This build then starts
// from those disks, and from a copy of that hibernation.
func upgradeFormats(t *testing.T, commit string) {
	released, bucket := rig.Older(t, commit), t.TempDir()
	settings := withLog("KAI_HIBERNATE=true", "KAI_FLUSH_ALL=true")
	c := prepare(t, 3, withBucket("file://"+bucket, settings...)...)
	c.useBuild(released)
	c.found()
	c.awaitVersion(rig.ClusterVersions[commit], 0)
	flushed := c.fill(0, "flushed", 20)
	c.flushAll(0)
	ballast, old, deleted := c.withLargeBallast(), c.fill(0, "old", 100), c.fill(0, "deleted", 20)
	c.hibernate(3)
	c.destroy()

	c.MustStart(c.Nodes...)
	c.deleteAll(deleted)
	recent := c.fill(1, "recent", 100)
	c.hibernate(3)
	c.destroy()
	mustHaveSnapshotFormat(t, bucket, backup.FormatInherited)
	copied := t.TempDir()
	if err := os.CopyFS(copied, os.DirFS(bucket)); err != nil {
		t.Fatal(err)
	}

	c.startSlowlyAcquainted()
	late := c.fill(2, "late", 100)
	c.mustBeLoading()
	for _, n := range c.Nodes {
		n.Kill()
	}
	mustBeRefusedBy(c.Nodes[0], t, rig.Older(t, rig.SecondRelease), 3)

	check := func(present ...[]string) {
		t.Helper()
		c.mustBeGeneration(3)
		mustHold(t, c.Nodes[2], slices.Concat(present...), slices.Concat(flushed, deleted))
		c.checkLargeBallast(ballast)
		c.destroy()
	}
	c.useBuild("")
	c.MustStart(c.Nodes...)
	check(old, recent, late)
	c = hibernating(t, 3, "file://"+copied, settings...)
	check(old, recent)
}

// startSlowlyAcquainted is startSlowly for releases up to 0.6.0, whose founders serve while they load only if they
// know each other at the founding. The node with the lowest id proposes, after it has contacted every seed. So it
// starts last, when the others have met.
func (c *cluster) startSlowlyAcquainted() {
	c.T.Helper()
	ids := map[*rig.Node]string{}
	for _, n := range c.Nodes {
		c.MustLaunch(n, withLog(slowLoad)...)
		rig.Eventually(c.T, time.Minute, "the node has an id", func() error {
			s, err := n.Status()
			ids[n] = s.NodeID
			return err
		})
		n.Kill()
	}
	order := slices.Clone(c.Nodes)
	slices.SortFunc(order, func(a, b *rig.Node) int { return strings.Compare(ids[b], ids[a]) })
	voters, proposer := order[:len(order)-1], order[len(order)-1]
	for _, n := range voters {
		c.MustLaunch(n, withLog(slowLoad)...)
	}
	for _, n := range voters {
		rig.Eventually(c.T, time.Minute, "the voters have met", func() error {
			s, err := n.Status()
			if err == nil && len(s.Nodes) < len(voters) {
				err = fmt.Errorf("node %s knows %d nodes", n.Name, len(s.Nodes))
			}
			return err
		})
	}
	c.MustLaunch(proposer, withLog(slowLoad)...)
	c.mustBecomeReady(c.Nodes...)
	c.mustBeLoading()
}

// mustHaveSnapshotFormat fails unless the newest snapshot in the directory is complete and has that format.
func mustHaveSnapshotFormat(t *testing.T, dir string, format int) {
	t.Helper()
	opened, err := backup.OpenDir(dir, false)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = opened.Close() }()
	all, err := backup.List(t.Context(), &backup.Bucket{Bucket: opened})
	if err != nil || len(all) == 0 {
		t.Fatalf("%d snapshots: %v", len(all), err)
	}
	newest := all[len(all)-1]
	if !newest.Complete() {
		t.Fatalf("snapshot %s is incomplete: %v", newest.Snapshot, newest.Err)
	}
	if newest.Manifest.Format != format {
		t.Fatalf("snapshot %s has format %d, not %d", newest.Snapshot, newest.Manifest.Format, format)
	}
}

// TestUpgradeOpensTouchedValues starts this build on disks of 0.4.0 where touches share large values (table 4). One
// touch is in the table, and a later one only in the commit log.
func TestUpgradeOpensTouchedValues(t *testing.T) {
	c := prepare(t, 3, "KAI_PARTITIONS=16", "KAI_EXPIRATION=true")
	c.useBuild(rig.Older(t, rig.FourthRelease))
	c.found()
	killAll := func() {
		for _, n := range c.Nodes {
			n.Kill()
		}
	}
	s := c.storeSessions()
	killAll()
	c.MustStart(c.Nodes...)
	c.awaitVersion(rig.ClusterVersions[rig.FourthRelease], 0)
	rig.Eventually(t, rig.Slow, "every node takes a touch", func() error {
		if s.touch(c); c.countLogged(touchesEnabled) < len(c.Nodes) {
			return errors.New("not logged")
		}
		return nil
	})
	killAll()
	c.MustStart(c.Nodes...)
	c.awaitVersion(rig.ClusterVersions[rig.FourthRelease], 0)
	s.touch(c)
	killAll()
	mustBeRefusedBy(c.Nodes[0], t, rig.Older(t, rig.ThirdRelease), 4)

	c.useBuild("")
	c.MustStart(c.Nodes...)
	s.check(c)
	s.touch(c)
	c.killAndStart()
	s.check(c)
}

// TestUpgradeOpensCompactedTail has 0.4.0 wake and hibernate until it extends a compacted tail (snapshot 5), from which
// this build then resumes. The wakes end while they are loading, so they take no snapshot.
func TestUpgradeOpensCompactedTail(t *testing.T) {
	bucket := t.TempDir()
	c := prepare(t, 3, withBucket("file://"+bucket, withLog("KAI_HIBERNATE=true")...)...)
	c.useBuild(rig.Older(t, rig.FourthRelease))
	c.found()
	ballast, doomed := c.withLargeBallast(), c.fill(0, "doomed", 30)
	c.hibernate(3)
	c.destroy()

	var kept []string
	for wake := range 3 {
		c.startSlowly()
		c.awaitVersion(rig.ClusterVersions[rig.FourthRelease], 0)
		c.deleteAll(doomed[10*wake:][:10])
		for upload := range 4 { // two wakes must leave more than 12 objects
			kept = append(kept, c.fill(0, fmt.Sprintf("wake%d-%d-", wake, upload), 50)...)
			c.awaitRecoveryPoint(c.Nodes[0], time.Now())
		}
		rig.Eventually(t, rig.Slow, "the third wake has compacted the tail", func() error {
			if wake == 2 && !c.anyLogged(`"msg":"log tail compacted"`) {
				return errors.New("not logged")
			}
			return nil
		})
		c.killAfterSignal(rig.Slow, true)
		forgetFinalSnapshots(t, bucket)
	}
	mustHaveTailFormat(t, bucket, 5)

	c.useBuild("")
	c.MustStart(c.Nodes...)
	c.mustBeGeneration(5)
	mustHold(t, c.Nodes[2], kept, doomed)
	c.checkLargeBallast(ballast)
}

// TestUpgradeResumesHibernatedDisks starts this build on the disks of a generation that started from a snapshot and has
// hibernated. From 0.4.0 on, those disks hold a locked suspension.
func TestUpgradeResumesHibernatedDisks(t *testing.T) {
	c := prepare(t, 3, withBucket("file://"+t.TempDir(), "KAI_HIBERNATE=true")...)
	c.useBuild(rig.Older(t, rig.FourthRelease))
	c.found()
	old := c.fill(0, "old", 50)
	c.hibernate(3)
	c.destroy()
	c.MustStart(c.Nodes...)
	c.awaitVersion(rig.ClusterVersions[rig.FourthRelease], 0)
	c.deleteAll(old[:10])
	recent := c.fill(1, "recent", 50)
	c.hibernate(3)

	c.useBuild("")
	c.MustStart(c.Nodes...)
	c.mustBeGeneration(2)
	mustHold(t, c.Nodes[2], slices.Concat(old[10:], recent), old[:10])
}

// forgetFinalSnapshots leaves hibernations with only their tails, even if the nodes were killed too late for that.
func forgetFinalSnapshots(t *testing.T, dir string) {
	t.Helper()
	records, _ := filepath.Glob(filepath.Join(dir, "clusters/*/*/hibernations/*/SNAPSHOT")) // the pattern is valid
	for _, path := range records {
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
	}
}

// mustHaveTailFormat fails unless the tail of the latest hibernation in the directory has that format.
func mustHaveTailFormat(t *testing.T, dir string, format int) {
	t.Helper()
	opened, err := backup.OpenDir(dir, false)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = opened.Close() }()
	var newest backup.Tail
	snapshots := filepath.Join(dir, "snapshots") + "/"
	paths, _ := filepath.Glob(snapshots + "*/tails/*") // the pattern is valid
	for _, path := range paths {
		if info, err := os.Stat(path); err == nil && info.IsDir() {
			continue // the objects of a compacted log
		}
		tail, err := backup.OpenTail(t.Context(), &backup.Bucket{Bucket: opened}, strings.TrimPrefix(path, snapshots))
		if err != nil {
			t.Fatal(err)
		}
		if tail.Cut.After(newest.Cut) {
			newest = *tail
		}
	}
	if newest.Format != format {
		t.Fatalf("the newest of %d tails has format %d, not %d", len(paths), newest.Format, format)
	}
}

func TestUpgradeOpensTallies(t *testing.T) { upgradeTallies(t, rig.FifthRelease) }

// Release 0.6.0 added checksums to the JSON files of a data directory, and the file starts.json.
func TestUpgradeOpensTalliesOfSixthRelease(t *testing.T) { upgradeTallies(t, rig.SixthRelease) }

// upgradeTallies starts this build on disks whose tallies a release wrote. One node was killed, so that a part of
// its tallies is only in the commit log. Another has lost rows since, which only its tallies reveal.
func upgradeTallies(t *testing.T, commit string) {
	c := prepare(t, 3, "KAI_PARTITIONS=8")
	c.useBuild(rig.Older(t, commit))
	keys := c.found().writeVictims()
	c.Nodes[0].Kill()
	c.Check(errors.Join(c.Nodes[1].Stop(), c.Nodes[2].Stop()))
	c.victimRows(c.Nodes[2], true)

	c.useBuild("")
	c.MustStart(c.Nodes...)
	c.awaitRepairs(c.Nodes[2], 8)
	c.awaitRecords()
	for i, n := range c.Nodes {
		c.mustServeAll(keys, n)
		if i < 2 && c.awaitRepairs(n, 0) > 0 {
			t.Errorf("node %s has reported damage on a sound disk", n.Name)
		}
	}
}
