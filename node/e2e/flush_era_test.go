//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// awaitEras waits until every node uses this release's formats, and so flushes by eras.
func (c *cluster) awaitEras() {
	c.T.Helper()
	rig.Eventually(c.T, rig.Slow, "all nodes know that the cluster is upgraded", func() error {
		for _, n := range c.Nodes {
			if !strings.Contains(n.Logged(), "all nodes are upgraded") {
				return fmt.Errorf("node %s does not", n.Name)
			}
		}
		return nil
	})
}

// holdsOnly fails the test unless the cluster lists exactly keys.
func (c *cluster) holdsOnly(keys ...[]string) {
	c.T.Helper()
	want := slices.Sorted(slices.Values(slices.Concat(keys...)))
	if got := c.listKeys(0); !slices.Equal(got, want) {
		c.T.Fatalf("the cluster lists %d keys, want %d: %.10q", len(got), len(want), got[:min(len(got), 10)])
	}
}

// The time is logged, not asserted. To measure the target: RECORDS=1000000 make e2e E2E=TestFlushAllTime
func TestFlushAllTime(t *testing.T) {
	count := records(t)
	c := start(t, 3, "KAI_FLUSH_ALL=true")
	c.awaitEras()
	c.loadRecords(count)
	var kept []string
	for i := range 3 {
		began := time.Now()
		c.flushAll(i)
		t.Logf("flush_all %d after loading %d records took %s", i+1, count, time.Since(began).Round(time.Millisecond))
		kept = c.fill((i+1)%3, fmt.Sprint("after", i), 20)
	}
	flushed := time.Now()
	c.holdsOnly(kept)
	rig.Eventually(t, rig.Slow+time.Duration(count)*time.Millisecond, "the flushed values are reclaimed", func() error {
		for i := range c.Nodes {
			stats := c.ask(i, "stats", "END\r\n")
			if !strings.Contains(stats, fmt.Sprintf("STAT curr_items %d\r\n", len(kept))) {
				return fmt.Errorf("node %d holds more", i)
			}
		}
		return nil
	})
	t.Logf("reclaiming them took %s", time.Since(flushed).Round(time.Second))
	c.holds(kept)
}

func TestDelayedFlushSurvivesRestart(t *testing.T) {
	c := start(t, 3, "KAI_PARTITIONS=16", "KAI_FLUSH_ALL=true")
	c.awaitEras()
	c.fill(0, "early", 20)
	c.flushAllIn(0, 3)
	for _, n := range c.Nodes {
		n.Kill()
	}
	c.MustStart(c.Nodes...)
	rig.Eventually(t, rig.Slow, "the flush runs", func() error {
		if len(c.listKeys(1)) > 0 {
			return errors.New("keys are left")
		}
		return nil
	})
	kept := c.fill(1, "late", 20)
	for _, n := range c.Nodes {
		n.Kill()
	}
	c.MustStart(c.Nodes...)
	c.holdsOnly(kept)
}

// The flush is followed at once by an incremental snapshot, while the flushed values are still on the disks.
func TestBackupsHonourFlush(t *testing.T) {
	url := "file://" + t.TempDir()
	env := []string{"KAI_PARTITIONS=16", "KAI_BACKUP_URL=" + url, "KAI_BACKUP_INTERVAL=0", "KAI_FLUSH_ALL=true"}
	c := start(t, 3, env...)
	c.awaitEras()
	c.loadRecords(10_000)
	early := c.fill(0, "early", 30)
	backup := func(args ...string) (got struct{ Records, Restored, Compared int }) {
		t.Helper()
		c.backupJSON(&got, append(args, "--url", url)...)
		return got
	}
	admin := "--admin=" + c.Nodes[0].Admin()
	backup("create", admin, "--name", "before")
	c.flushAll(1)
	late := c.fill(2, "late", 10)
	if got := backup("create", admin, "--name", "after"); got.Records != len(late) {
		t.Fatalf("the snapshot after the flush has %d records, want %d", got.Records, len(late))
	}
	if got := backup("drill", "after", "--dir", t.TempDir()); got.Restored != len(late) || got.Compared != len(late) {
		t.Errorf("drill: %+v", got)
	}
	backup("restore", "after", admin, "--overwrite")
	c.holdsOnly(late)
	for _, args := range [][]string{{"--dry-run"}, nil} {
		restore := []string{"restore", "before", admin, "--older", "--missing", "--prefix=early"}
		got := backup(append(restore, args...)...)
		if got.Restored != len(early) {
			t.Errorf("restore %v from before the flush: %+v", args, got)
		}
	}
	c.holdsOnly(early, late)

	// A new cluster starts from records of era 1, and must be able to flush them in turn.
	backup("seal", admin, "--confirm", "e2e")
	c.destroy()
	c = start(t, 3, env...)
	c.awaitEras()
	c.holdsOnly(early, late)
	c.holds(late)
	c.flushAll(0)
	c.holdsOnly()
}
