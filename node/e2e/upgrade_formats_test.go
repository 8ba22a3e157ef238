//go:build linux

package e2e

import (
	"os"
	"slices"
	"testing"

	"kai/backup"
)

// TestUpgradeOpensFormats has the released build write its newest formats: a hibernation that reuses the packs of an
// earlier generation (snapshot 4), and disks whose base files are still being loaded (table 3). This build then starts
// from those disks, and from a copy of that hibernation.
func TestUpgradeOpensFormats(t *testing.T) {
	released, bucket := older(t, releasedBuild), t.TempDir()
	settings := withLog("KAI_HIBERNATE=true", "KAI_FLUSH_ALL=true")
	c := prepare(t, 3, withBucket("file://"+bucket, settings...)...)
	use := func(bin string) {
		for _, n := range c.nodes {
			n.bin = bin
		}
	}
	use(released)
	c.found()
	c.awaitVersion(clusterVersions[releasedBuild], 0)
	flushed := c.fill(0, "flushed", 20)
	c.flushAll(0)
	ballast, old, deleted := c.withLargeBallast(), c.fill(0, "old", 100), c.fill(0, "deleted", 20)
	c.hibernate(3)
	c.destroy()

	c.mustStart(c.nodes...)
	c.deleteAll(deleted)
	recent := c.fill(1, "recent", 100)
	c.hibernate(3)
	c.destroy()
	mustHaveSnapshotFormat(t, bucket, backup.FormatInherited)
	copied := t.TempDir()
	if err := os.CopyFS(copied, os.DirFS(bucket)); err != nil {
		t.Fatal(err)
	}

	c.startSlowly()
	late := c.fill(2, "late", 100)
	c.mustBeLoading()
	for _, n := range c.nodes {
		n.kill()
	}
	c.nodes[0].mustBeRefusedBy(t, older(t, secondRelease)) // which shows that the table has format 3

	check := func(present ...[]string) {
		t.Helper()
		c.mustBeGeneration(3)
		mustHold(t, c.nodes[2], slices.Concat(present...), slices.Concat(flushed, deleted))
		c.checkLargeBallast(ballast)
		c.destroy()
	}
	use("")
	c.mustStart(c.nodes...)
	check(old, recent, late)
	c = hibernating(t, 3, "file://"+copied, settings...)
	check(old, recent)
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
