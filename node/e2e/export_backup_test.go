//go:build linux

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// TestExportDirectoriesWithBackup follows the manual for a single node that cannot start, three times in a row: with a
// snapshot of its own, with only the one that it has started from, and after a flush.
func TestExportDirectoriesWithBackup(t *testing.T) {
	for name, continuous := range map[string][]string{
		"snapshots": nil, "continuous backup": {"KAI_BACKUP_CONTINUOUS=1s", "KAI_BACKUP_INTERVAL=1h"},
	} {
		t.Run(name, func(t *testing.T) {
			bucket := "file://" + t.TempDir()
			env := append(withBucket(bucket, "KAI_FLUSH_ALL=true"), continuous...)
			c := start(t, 1, env...)
			kept, deleted, later := c.fill(0, "kept", 30), c.fill(0, "deleted", 30), c.fill(0, "later", 30)
			c.MustKai("backup", "create", "--admin", c.Nodes[0].Admin(), "--url", bucket)
			if continuous != nil {
				kept = append(kept, c.fill(0, "logged", 30)...)
				c.awaitRecoveryPoint(c.Nodes[0], time.Now())
			}
			for round, gone := range [][]string{deleted, later, nil} {
				c.deleteAll(gone)
				if gone == nil {
					c.flushAll(0)
					kept = nil
				}
				kept = append(kept, c.fill(0, fmt.Sprint("new", round), 30)...)
				c.Nodes[0].Kill()
				c.Check(os.Remove(filepath.Join(c.Nodes[0].Data, "table", "MANIFEST")))
				lines, messages, _ := rig.Run(t, "", "", "export", "--from", c.Nodes[0].Data, "--snapshot", "latest",
					"--url", bucket)
				if !strings.Contains(messages, "exported ") {
					t.Fatalf("round %d: %s", round, messages)
				}
				t.Setenv("KAI_CLUSTER", "e2e")
				c.destroy()
				c.MustKai("backup", "seal", "--lost", "--url", bucket, "--confirm", "e2e", "--wait", "0s")
				c = start(t, 1, append(env, fmt.Sprint("KAI_PARTITIONS=", 4<<(3*round)))...)
				t.Logf("%s%s", messages, rig.MustRun(t, c.Nodes[0].Client(), lines, "import", "-"))
				if round == 0 {
					c.holdsOnly(kept, later)
				} else {
					c.holdsOnly(kept)
				}
				c.holds(kept)
			}
		})
	}
}

// TestExportDirectoriesWithOlderSnapshot loses the directory's records. A seal that names a snapshot applies no log, so
// the export must repeat the deletions and the flush that only the log has.
func TestExportDirectoriesWithOlderSnapshot(t *testing.T) {
	for _, removal := range []string{"delete", "flush"} {
		t.Run(removal, func(t *testing.T) {
			bucket := "file://" + t.TempDir()
			env := withBucket(bucket, "KAI_FLUSH_ALL=true", "KAI_BACKUP_CONTINUOUS=1s", "KAI_BACKUP_INTERVAL=1h",
				"KAI_PARTITIONS=2")
			c := start(t, 1, env...)
			c.withBallast() // such large partitions are read in turn
			n, removed := c.Nodes[0], c.fill(0, "key", 60)
			c.MustKai("backup", "create", "--name", "older", "--admin", n.Admin(), "--url", bucket)
			if removal == "flush" {
				c.flushAll(0)
			} else {
				c.deleteAll(removed)
			}
			c.fill(0, "key", 20)
			kept := c.listKeys(0)
			c.awaitRecoveryPoint(n, time.Now())
			n.Kill()
			c.Check(os.RemoveAll(filepath.Join(n.Data, "log")))
			c.Check(os.RemoveAll(filepath.Join(n.Data, "table")))
			lines, messages, _ := rig.Run(t, "", "", "export", "--from", n.Data, "--snapshot", "older", "--url", bucket)
			t.Log(messages)
			t.Setenv("KAI_CLUSTER", "e2e")
			c.destroy()
			c.MustKai("backup", "seal", "--lost", "older", "--url", bucket, "--confirm", "e2e", "--wait", "0s")
			c = start(t, 1, env...)
			rig.MustRun(t, c.Nodes[0].Client(), lines, "import", "-")
			c.holdsOnly(kept)
		})
	}
}

// TestExportDirectoriesWithoutFounding follows the refusal of a directory that names no cluster.
func TestExportDirectoriesWithoutFounding(t *testing.T) {
	bucket := "file://" + t.TempDir()
	c := start(t, 1, withBucket(bucket)...)
	n, keys := c.Nodes[0], c.fill(0, "key", 60)
	c.MustKai("backup", "create", "--admin", n.Admin(), "--url", bucket)
	c.deleteAll(keys[20:])
	n.Kill()
	c.Check(os.Truncate(filepath.Join(n.Data, "founding.json"), 10))
	_, messages, code := rig.Run(t, "", "", "export", "--from", n.Data, "--snapshot", "latest", "--url", bucket)
	if code != 1 || !strings.Contains(messages, "another KAI_CLUSTER") {
		t.Fatalf("the export exits with %d: %s", code, messages)
	}
	lines, _, _ := exportFrom(t, n.Data)
	c = start(t, 1, withBucket(bucket, "KAI_CLUSTER=other")...)
	rig.MustRun(t, c.Nodes[0].Client(), lines, "import", "-")
	c.holdsOnly(keys[:20])
}

func TestExportDirectoriesRefusesAnotherBackup(t *testing.T) {
	bucket := "file://" + t.TempDir()
	own, other := start(t, 1, "KAI_PARTITIONS=4"), start(t, 1, withBucket(bucket)...)
	other.MustKai("backup", "create", "--name", "other", "--admin", other.Nodes[0].Admin(), "--url", bucket)
	own.Nodes[0].Kill()
	for snapshot, want := range map[string]string{
		"latest": "no complete snapshot of cluster", "other": "another cluster or generation",
	} {
		lines, messages, code := rig.Run(t, "", "", "export", "--from", own.Nodes[0].Data, "--snapshot", snapshot,
			"--url", bucket)
		if code == 0 || lines != "" || !strings.Contains(messages, want) {
			t.Errorf("--snapshot %q exits with %d: %s", snapshot, code, messages)
		}
	}
}
