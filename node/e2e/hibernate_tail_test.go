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
)

const resumableLine = `"msg":"the cluster is resumable`

// flood stores further records from first on, pipelined, until the nodes refuse them. wait returns how many records
// were acknowledged without a gap.
func (c *cluster) flood(first int) (wait func() int) {
	var next atomic.Int64
	next.Store(int64(first))
	var writers sync.WaitGroup
	refused := make([]int, loaders)
	for k := range loaders {
		cl := c.client(k % len(c.live()))
		writers.Go(func() {
			batch := make([]int, pipeline)
			for ok := true; ok; ok = cl.storeAll(batch) == nil {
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
	c.t.Helper()
	nodes, before, signalled := c.live(), c.countLogged(resumableLine), time.Now()
	for _, n := range nodes {
		n.signal(syscall.SIGTERM)
	}
	for c.countLogged(resumableLine) == before && time.Since(signalled) < grace {
		time.Sleep(5 * time.Millisecond)
	}
	took, resumable := time.Since(signalled), c.countLogged(resumableLine) > before
	if !early {
		time.Sleep(grace - took)
	}
	for _, n := range nodes {
		n.signal(syscall.SIGKILL)
	}
	if c.destroy(); !resumable {
		c.t.Fatalf("the cluster is not resumable %s after SIGTERM", grace)
	}
	c.t.Logf("resumable %.2f s after SIGTERM", took.Seconds())
}

// TestHibernationOnShortNotice kills busy nodes ten seconds after SIGTERM, and then twice as soon as the cluster is
// resumable. Each time, empty nodes resume with every acknowledged write and deletion.
func TestHibernationOnShortNotice(t *testing.T) {
	wanted(t)
	bucket, _ := buckettest.DistantS3(t, 30*time.Millisecond)
	c := hibernating(t, 3, bucket, "KAI_BACKUP_CONTINUOUS=5s", "KAI_BACKUP_INTERVAL=1h", "KAI_SHUTDOWN_DELAY=15s",
		"KAI_PARTITIONS=1024", "KAI_BACKUP_KEY=AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=")
	doomed := c.fill(0, "doomed", 300)
	c.mustKai("backup", "create", "--url", bucket, "--admin", c.nodes[0].admin())
	c.awaitRecoveryPoint(c.nodes[0], time.Now())
	l, stored := c.load(seed(t), c.nodes...), 0
	for round, early := range []bool{false, true, true} {
		c.deleteAll(doomed[100*round:][:100])
		acknowledged := c.flood(stored)
		time.Sleep(9 * time.Second) // nearly two intervals of the log
		c.killAfterSignal(10*time.Second, early)
		stored = acknowledged()

		c.mustStart(c.nodes...)
		c.mustBeGeneration(uint32(round + 2))
		c.checkRecords(stored)
		left, err := c.nodes[0].readBack(doomed)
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
	c.mustKai("backup", "create", "--url", bucket, "--admin", c.nodes[0].admin())
	c.awaitRecoveryPoint(c.nodes[0], time.Now())
	c.deleteAll(keys[:100])
	keys = append(keys[100:], c.fill(1, "tail", 100)...)
	c.hibernate(len(c.nodes))
	c.destroy()
	for _, pattern := range []string{"snapshots/final-*", "clusters/*/*/hibernations/*/SNAPSHOT"} { // as after a kill
		found, _ := filepath.Glob(filepath.Join(dir, pattern))
		for _, path := range found {
			if err := os.RemoveAll(path); err != nil {
				t.Fatal(err)
			}
		}
	}
	out := c.mustKai("export", "--snapshot", "latest", "--url", bucket, "--prefix", "tail")
	if !strings.Contains(out, "exported 100 records") {
		t.Errorf("the export lacks the tail: %s", out)
	}
	if out := c.mustKai("backup", "list", "--url", bucket); !strings.Contains(out, "the newest backup is") {
		t.Errorf("the list does not mention the tail: %s", out)
	}
	for _, n := range c.nodes {
		c.mustLaunch(n, "KAI_BACKUP_CONTINUOUS=0", "KAI_BACKUP_INTERVAL=0")
	}
	c.mustBecomeReady(c.nodes...)
	if c.holdsOnly(keys); !c.anyLogged(`"msg":"log tail loaded"`) {
		t.Fatal("the cluster has not resumed from its log")
	}
	c.mustKai("backup", "prune", "--url", bucket, "--keep", "1")
	c.mustKai("backup", "verify", "--url", bucket, "--read-data")
	var drill struct{ Restored int }
	if c.backupJSON(&drill, "drill", "--url", bucket, "--dir", t.TempDir()); drill.Restored != len(keys) {
		t.Errorf("the drill has restored %d keys, want %d", drill.Restored, len(keys))
	}
	if out := c.mustKai("backup", "list", "--url", bucket); !strings.Contains(out, "restorable with --time") {
		t.Errorf("the list shows no restorable times: %s", out)
	}
	c.replaceFromBucket(bucket, 3).holdsOnly(keys)
}
