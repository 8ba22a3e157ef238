//go:build linux

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"kai/backup/buckettest"
	"kai/node/console"
	"kai/node/internal/test/judge"
	"kai/node/internal/test/rig"
)

func continuousEnv(bucket string, more ...string) []string {
	return append([]string{"KAI_PARTITIONS=16", "KAI_BACKUP_URL=" + bucket, "KAI_BACKUP_CONTINUOUS=500ms"}, more...)
}

// awaitRecoveryPoint returns the first recovery point after t that the node reports.
func (c *cluster) awaitRecoveryPoint(n *rig.Node, t time.Time) (point time.Time) {
	c.T.Helper()
	rig.Eventually(c.T, rig.Slow, "the recovery point advances", func() error {
		st, err := console.Client{Addr: n.Admin(), HTTP: &http.Client{Timeout: rig.Slow}}.Status(c.T.Context())
		if err != nil || st.Backup == nil || st.Backup.RecoveryPoint == nil {
			return errors.Join(err, errors.New("there is none"))
		}
		if point = *st.Backup.RecoveryPoint; !point.After(t) {
			return fmt.Errorf("it is %v: %s", point, st.Backup.LastError)
		}
		return nil
	})
	return point
}

// timedWrites writes new keys through every live node until stop, which returns when each was acknowledged.
func (c *cluster) timedWrites(prefix string) (stop func() map[string]time.Time) {
	ctx, cancel := context.WithCancel(c.T.Context())
	var writers sync.WaitGroup
	var mu sync.Mutex
	acknowledged := map[string]time.Time{}
	for i, n := range c.Nodes {
		if _, ok := n.Running(); !ok {
			continue
		}
		cl := c.Client(i)
		writers.Go(func() {
			for k, connected := 0, true; connected && ctx.Err() == nil; k++ {
				key := fmt.Sprintf("%s-%s-%d", prefix, n.Name, k)
				var r rig.Reply
				if r, connected = cl.Do(rig.Command{Verb: "set", Key: key, Value: judge.ValueOf(key)}); r.Word == "STORED" {
					mu.Lock()
					acknowledged[key] = time.Now()
					mu.Unlock()
				}
				time.Sleep(2 * time.Millisecond)
			}
		})
	}
	return func() map[string]time.Time {
		cancel()
		writers.Wait()
		return acknowledged
	}
}

func keysBetween(acknowledged map[string]time.Time, from, to time.Time) (keys []string) {
	for key, at := range acknowledged {
		if at.After(from) && at.Before(to) {
			keys = append(keys, key)
		}
	}
	return keys
}

// mustHold expects the values that fill and timedWrites store, and no value for the absent keys.
func mustHold(t *testing.T, n *rig.Node, present, absent []string) {
	t.Helper()
	if len(present) == 0 {
		t.Fatal("there is nothing to check")
	}
	rig.Eventually(t, rig.Slow, "node "+n.Name+" answers", func() error {
		found, err := n.ReadBack(append(present[:len(present):len(present)], absent...))
		if err != nil {
			return err
		}
		for _, key := range present {
			if found[key] != judge.ValueOf(key) {
				t.Fatalf("%s is %q; %d of %d keys were found", key, found[key], len(found), len(present))
			}
		}
		if len(found) > len(present) {
			t.Fatalf("%d keys are there that should not be", len(found)-len(present))
		}
		return nil
	})
}

func (c *cluster) deleteAll(keys []string) {
	c.T.Helper()
	cl := c.Client(0)
	for _, key := range keys {
		must(c.T, cl, "DELETED", rig.Command{Verb: "delete", Key: key})
	}
}

func TestContinuousBackupS3(t *testing.T) {
	rig.Wanted(t)
	const key = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="
	t.Setenv("KAI_BACKUP_KEY", key)
	surviveTotalLoss(t, buckettest.S3(t), "KAI_BACKUP_KEY="+key)
}

func TestContinuousBackupGCS(t *testing.T) {
	rig.Wanted(t)
	surviveTotalLoss(t, buckettest.GCS(t))
}

// surviveTotalLoss undoes a mass delete, and then kills all nodes under load and deletes their disks.
func surviveTotalLoss(t *testing.T, bucket string, env ...string) {
	t.Setenv("KAI_CLUSTER", "e2e")
	t.Setenv("KAI_BACKUP_URL", bucket)
	c := start(t, 3, continuousEnv(bucket, env...)...)
	admin := c.Nodes[1].Admin()
	c.awaitRecoveryPoint(c.Nodes[0], time.Time{}) // the only snapshot is empty
	stop := c.timedWrites("load")
	users, gone := c.fill(0, "user", 200), c.fill(1, "gone", 20)
	c.deleteAll(gone)
	c.awaitRecoveryPoint(c.Nodes[0], time.Now())

	mistake := time.Now()
	c.deleteAll(users)
	must(t, c.Client(2), "STORED", rig.Command{Verb: "set", Key: users[0], Value: "later"})
	c.awaitRecoveryPoint(c.Nodes[0], time.Now())
	if out := c.MustKai("backup", "list"); !strings.Contains(out, "restorable with --time from") {
		t.Error("the list shows no window")
	}
	c.MustKai("backup", "restore", "--admin", admin, "--time", mistake.Format(time.RFC3339Nano), "--missing")
	mustHold(t, c.Nodes[2], users[1:], gone)
	mustKeepLater := func() {
		if found, err := c.Nodes[0].ReadBack(users[:1]); found[users[0]] != "later" {
			t.Errorf("the write after the mistake was replaced: %q, %v", found, err)
		}
	}
	mustKeepLater()
	c.MustKai("backup", "verify", "--read-data")

	c.Nodes[0].Kill() // a coordinator crashes, and its journal with it
	c.awaitRecoveryPoint(c.Nodes[1], time.Now())
	c.MustStart(c.Nodes[0])
	c.Nodes[1].Kill() // now the restarted node must be scanned
	point := c.awaitRecoveryPoint(c.Nodes[2], time.Now())
	c.destroy()
	before := keysBetween(stop(), time.Time{}, point)
	t.Logf("%d writes were acknowledged before the recovery point", len(before))

	var drill struct {
		Compared int
		Log      struct{ Records int }
	}
	if c.backupJSON(&drill, "drill"); drill.Compared < len(before) || drill.Log.Records == 0 {
		t.Errorf("the drill does not cover the log: %+v", drill)
	}
	c.MustKai("backup", "seal", "--lost", "--confirm", "e2e", "--wait", "0s")
	c = start(t, 2, continuousEnv(bucket, append(env, "KAI_PARTITIONS=32")...)...)
	mustHold(t, c.Nodes[1], append(before, users[1:]...), gone)
	mustKeepLater()

	// The next generation is protected too, and earlier times stay restorable.
	next := c.fill(0, "next", 50)
	c.deleteAll(users[1:100])
	c.awaitRecoveryPoint(c.Nodes[0], time.Now())
	c.destroy()
	c = start(t, 1, "KAI_PARTITIONS=4")
	c.MustKai("backup", "restore", "--admin", c.Nodes[0].Admin(), "--time", "latest")
	mustHold(t, c.Nodes[0], append(next, users[100:]...), users[1:100])
	c.MustKai("backup", "restore", "--admin", c.Nodes[0].Admin(), "--time", mistake.Format(time.RFC3339Nano),
		"--key", users[0], "--overwrite")
	mustHold(t, c.Nodes[0], users[:1], users[1:100])
}

// TestPointInTimePrecision restores a time in the middle of a load, before a flush_all, and then the latest one.
func TestPointInTimePrecision(t *testing.T) {
	bucket := "file://" + t.TempDir()
	t.Setenv("KAI_BACKUP_URL", bucket)
	c := start(t, 3, continuousEnv(bucket, "KAI_FLUSH_ALL=true")...)
	c.awaitRecoveryPoint(c.Nodes[0], time.Time{})
	stop := c.timedWrites("load")
	c.awaitRecoveryPoint(c.Nodes[0], time.Now().Add(time.Second))
	reported := c.awaitRecoveryPoint(c.Nodes[0], time.Now())
	at := time.Now()
	late := c.fill(1, "late", 20)
	acknowledged := stop()
	c.flushAll(0)
	flushed := c.fill(2, "flushed", 20)
	c.awaitRecoveryPoint(c.Nodes[0], time.Now())
	c.destroy()

	c = start(t, 1, "KAI_PARTITIONS=4")
	c.MustKai("backup", "restore", "--admin", c.Nodes[0].Admin(), "--time", "latest")
	mustHold(t, c.Nodes[0], flushed, append(keysBetween(acknowledged, time.Time{}, time.Now()), late...))

	var result struct {
		Log struct {
			Complete time.Time `json:"complete_until"`
		}
	}
	c.backupJSON(&result, "restore", "--admin", c.Nodes[0].Admin(), "--time", at.Format(time.RFC3339Nano))
	if complete := result.Log.Complete; complete.Before(reported) || complete.After(at) {
		t.Errorf("the restore is complete until %v, not between %v and %v", complete, reported, at)
	}
	t.Logf("complete until %v before the requested time", at.Sub(result.Log.Complete))
	mustHold(t, c.Nodes[0], keysBetween(acknowledged, time.Time{}, result.Log.Complete), late)
}

// TestRecoverRestoresLatestPoint loses partitions with all of their replicas.
func TestRecoverRestoresLatestPoint(t *testing.T) {
	bucket := "file://" + t.TempDir()
	c := start(t, 3, continuousEnv(bucket, "KAI_QUORUM=1:1:1", "KAI_REPLACE_AFTER=2s")...)
	c.awaitRecoveryPoint(c.Nodes[0], time.Time{})
	keys := c.fill(0, "kept", 200)
	c.deleteAll(keys[:50])
	c.awaitRecoveryPoint(c.Nodes[0], time.Now())
	c.Nodes[2].Kill()
	admin := c.Nodes[0].Admin()
	rig.Eventually(t, rig.Slow, "partitions count as lost", func() error {
		out, _ := c.Kai("recover", "--admin", admin)
		if !strings.Contains(out, "kai recover --confirm") {
			return errors.New(out)
		}
		return nil
	})
	out, err := c.Kai("recover", "--admin", admin, "--confirm", "e2e")
	if err == nil || !strings.Contains(out, "--no-restore") {
		t.Fatalf("without the bucket: %v\n%s", err, out)
	}
	t.Setenv("KAI_BACKUP_URL", bucket)
	var result struct{ Restore struct{ Restored int } }
	out = c.MustKai("recover", "--admin", admin, "--confirm", "e2e", "-o", "json")
	if err := json.NewDecoder(strings.NewReader(out[strings.Index(out, "{"):])).Decode(&result); err != nil ||
		result.Restore.Restored == 0 || result.Restore.Restored >= 150 {
		t.Errorf("%d records were restored, but only the lost partitions should be: %v", result.Restore.Restored, err)
	}
	mustHold(t, c.Nodes[1], keys[50:], keys[:50])
	c.awaitRecoveryPoint(c.Nodes[1], time.Now())
}

// TestContinuousBackupAfterHibernation combines the two settings that the Terraform modules turn on.
func TestContinuousBackupAfterHibernation(t *testing.T) {
	bucket := "file://" + t.TempDir()
	c := hibernating(t, 3, bucket, continuousEnv(bucket, "KAI_BACKUP_INTERVAL=1h")...)
	keys := c.fill(0, "first", 50)
	c.hibernate(3)
	c.MustStart(c.Nodes...) // with their disks, but without their journals
	keys = append(keys, c.fill(1, "second", 50)...)
	c.awaitRecoveryPoint(c.Nodes[0], time.Now())
	c.hibernate(3)
	c.destroy()
	c.resumeAlone(c.Nodes[0])
	keys = append(keys, c.fill(0, "third", 50)...)
	c.deleteAll(keys[:10])
	c.MustKai("backup", "create", "--url", bucket, "--admin", c.Nodes[0].Admin()) // the log extends an increment
	keys = append(keys, c.fill(0, "fourth", 50)...)
	c.deleteAll(keys[10:20])
	c.awaitRecoveryPoint(c.Nodes[0], time.Now())
	c = c.replaceFromBucket(bucket, 1)
	mustHold(t, c.Nodes[0], keys[20:], keys[:20])
}

// TestContinuousBackupOutage puts a file in the place of the log's directory.
func TestContinuousBackupOutage(t *testing.T) {
	dir := t.TempDir()
	bucket, log := "file://"+dir, filepath.Join(dir, "log")
	c := start(t, 3, continuousEnv(bucket)...)    // nodes do not bootstrap beside a log that they cannot list
	c.awaitRecoveryPoint(c.Nodes[0], time.Time{}) // by the first snapshot
	file := filepath.Join(t.TempDir(), "file")
	if err := errors.Join(os.MkdirAll(log, 0o700), os.WriteFile(file, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	swap := func() {
		if err := unix.Renameat2(unix.AT_FDCWD, log, unix.AT_FDCWD, file, unix.RENAME_EXCHANGE); err != nil {
			t.Fatal(err)
		}
	}
	swap()
	keys := c.fill(0, "kept", 100)
	written := time.Now()
	rig.Eventually(t, rig.Slow, "the status shows the failure", func() error {
		if out, _ := c.Kai("status", "--admin", c.Nodes[0].Admin()); !strings.Contains(out, "continuous backup: ") {
			return errors.New(out)
		}
		return nil
	})
	keys = append(keys, c.fill(1, "more", 100)...)
	if point := c.awaitRecoveryPoint(c.Nodes[0], time.Time{}); point.After(written) {
		t.Errorf("the recovery point has advanced to %v without an upload", point)
	}
	swap()
	c.awaitRecoveryPoint(c.Nodes[0], time.Now())
	c = c.replaceFromBucket(bucket, 1)
	mustHold(t, c.Nodes[0], keys, nil)
}
