//go:build linux

package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"kai/backup/buckettest"
	"kai/node/internal/test/rig"
)

// flood stores further records from first on, pipelined, until the nodes refuse them. wait returns how many records
// were acknowledged without a gap.
func (c *cluster) flood(first int) (wait func() int) {
	var next atomic.Int64
	next.Store(int64(first))
	var writers sync.WaitGroup
	refused := make([]int, loaders)
	for k := range loaders {
		cl := c.Client(k % len(c.Live()))
		writers.Go(func() {
			batch := make([]int, pipeline)
			for ok := true; ok; ok = storeAll(cl, batch) == nil {
				refused[k] = int(next.Add(pipeline)) - pipeline
				for i := range batch {
					batch[i] = refused[k] + i
				}
			}
		})
	}
	return func() int { writers.Wait(); return slices.Min(refused) }
}

// killAfterSignal sends SIGTERM to all nodes, and SIGKILL once grace has passed or, if early is set, the cluster is
// resumable. It deletes their disks.
func (c *cluster) killAfterSignal(grace time.Duration, early bool) {
	c.T.Helper()
	nodes, before, signalled := c.Live(), c.countLogged(rig.ResumableLine), time.Now()
	for _, n := range nodes {
		n.Signal(syscall.SIGTERM)
	}
	for c.countLogged(rig.ResumableLine) == before && time.Since(signalled) < grace {
		time.Sleep(5 * time.Millisecond)
	}
	took, resumable := time.Since(signalled), c.countLogged(rig.ResumableLine) > before
	if !early {
		time.Sleep(grace - took)
	}
	for _, n := range nodes {
		n.Signal(syscall.SIGKILL)
	}
	if c.destroy(); !resumable {
		c.T.Fatalf("the cluster is not resumable %s after SIGTERM", grace)
	}
	c.T.Logf("resumable %.2f s after SIGTERM", took.Seconds())
}

// TestHibernationOnShortNotice kills busy nodes ten seconds after SIGTERM, and then twice as soon as the cluster is
// resumable. Each time, empty nodes resume with every acknowledged write and deletion.
func TestHibernationOnShortNotice(t *testing.T) {
	rig.Wanted(t)
	bucket, _ := buckettest.DistantS3(t, 30*time.Millisecond)
	c := hibernating(t, 3, bucket, "KAI_BACKUP_CONTINUOUS=5s", "KAI_BACKUP_INTERVAL=1h", "KAI_SHUTDOWN_DELAY=15s",
		"KAI_PARTITIONS=1024", "KAI_BACKUP_KEY=AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=")
	doomed := c.fill(0, "doomed", 300)
	c.MustKai("backup", "create", "--url", bucket, "--admin", c.Nodes[0].Admin())
	c.awaitRecoveryPoint(c.Nodes[0], time.Now())
	l, stored := c.load(rig.Seed(t), c.Nodes...), 0
	for round, early := range []bool{false, true, true} {
		c.deleteAll(doomed[100*round:][:100])
		acknowledged := c.flood(stored)
		time.Sleep(9 * time.Second) // nearly two intervals of the log
		c.killAfterSignal(10*time.Second, early)
		stored = acknowledged()

		c.MustStart(c.Nodes...)
		c.mustBeGeneration(uint32(round + 2))
		c.checkRecords(stored)
		left, err := c.Nodes[0].ReadBack(doomed)
		if want := len(doomed) - 100*(round+1); err != nil || len(left) != want {
			t.Errorf("%d keys are left after the deletions, want %d: %v", len(left), want, err)
		}
	}
	if !c.anyLogged(`"msg":"log tail loaded"`) {
		t.Error("no resume has used the log")
	}
	l.advance(t, enough)
	l.verify(t, c)
}

// TestCommandsReadATail runs the backup commands on a cluster that has resumed from a tail and has no snapshot yet.
func TestCommandsReadATail(t *testing.T) {
	dir := t.TempDir()
	bucket := "file://" + dir
	c := hibernating(t, 3, bucket, "KAI_BACKUP_CONTINUOUS=500ms", "KAI_BACKUP_INTERVAL=1h")
	keys := c.fill(0, "base", 200)
	c.MustKai("backup", "create", "--url", bucket, "--admin", c.Nodes[0].Admin())
	c.awaitRecoveryPoint(c.Nodes[0], time.Now())
	c.deleteAll(keys[:100])
	keys = append(keys[100:], c.fill(1, "tail", 100)...)
	c.hibernate(len(c.Nodes))
	c.destroy()
	for _, pattern := range []string{"snapshots/final-*", "clusters/*/*/hibernations/*/SNAPSHOT"} { // as after a kill
		found, _ := filepath.Glob(filepath.Join(dir, pattern))
		for _, path := range found {
			if err := os.RemoveAll(path); err != nil {
				t.Fatal(err)
			}
		}
	}
	out := c.MustKai("export", "--snapshot", "latest", "--url", bucket, "--prefix", "tail")
	if !strings.Contains(out, "exported 100 records") {
		t.Errorf("the export lacks the tail: %s", out)
	}
	if out := c.MustKai("backup", "list", "--url", bucket); !strings.Contains(out, "the newest backup is") {
		t.Errorf("the list does not mention the tail: %s", out)
	}
	for _, n := range c.Nodes {
		c.MustLaunch(n, "KAI_BACKUP_CONTINUOUS=0", "KAI_BACKUP_INTERVAL=0")
	}
	c.mustBecomeReady(c.Nodes...)
	if c.holdsOnly(keys); !c.anyLogged(`"msg":"log tail loaded"`) {
		t.Fatal("the cluster has not resumed from its log")
	}
	c.MustKai("backup", "prune", "--url", bucket, "--keep", "1")
	c.MustKai("backup", "verify", "--url", bucket, "--read-data")
	var drill struct{ Restored int }
	if c.backupJSON(&drill, "drill", "--url", bucket, "--dir", t.TempDir()); drill.Restored != len(keys) {
		t.Errorf("the drill has restored %d keys, want %d", drill.Restored, len(keys))
	}
	if out := c.MustKai("backup", "list", "--url", bucket); !strings.Contains(out, "restorable with --time") {
		t.Errorf("the list shows no restorable times: %s", out)
	}
	c.replaceFromBucket(bucket, 3).holdsOnly(keys)
}
