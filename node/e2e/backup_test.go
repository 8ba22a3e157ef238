//go:build linux

package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"kai/backup/buckettest"
	"kai/node/internal/test/rig"
)

// TestBackup takes snapshots while clients write, destroys all nodes and their disks, and restores into five others: what was
// acknowledged before is there, what was deleted is not back. Then one bit in the bucket is changed.
func TestBackup(t *testing.T) { backUp(t, "file://"+t.TempDir()) }

// TestBackupS3 is TestBackup with a bucket of S3, encrypted.
func TestBackupS3(t *testing.T) {
	rig.Wanted(t)
	backUp(t, buckettest.S3(t), "KAI_BACKUP_KEY=AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=")
}

// TestBackupGCS is TestBackup with a bucket of Google's.
func TestBackupGCS(t *testing.T) {
	rig.Wanted(t)
	backUp(t, buckettest.GCS(t))
}

// snapshotTaken is when the first of all nodes began with a snapshot, and when the last had ended, as they say once it is complete.
func (c *cluster) snapshotTaken(name string) (from, to time.Time) {
	c.T.Helper()
	for _, n := range c.Live() {
		rig.Eventually(c.T, rig.Slow, "node "+n.Name+" has taken snapshot "+name, func() error {
			for line := range strings.Lines(n.Logged()) {
				var said struct {
					Time                time.Time
					Msg, Snapshot, Took string
				}
				if json.Unmarshal([]byte(line), &said) != nil || said.Msg != "snapshot complete" || said.Snapshot != name {
					continue
				}
				took, err := time.ParseDuration(said.Took)
				if began := said.Time.Add(-took); from.IsZero() || began.Before(from) {
					from = began
				}
				if said.Time.After(to) {
					to = said.Time
				}
				return err
			}
			return errors.New("it does not say so")
		})
	}
	return from, to
}

func backUp(t *testing.T, url string, env ...string) {
	for _, e := range env {
		name, value, _ := strings.Cut(e, "=")
		t.Setenv(name, value) // for the command line
	}
	path, dir := strings.CutPrefix(url, "file://")
	s, count := rig.Seed(t), records(t)
	partitions := 256
	if count > 100_000 {
		partitions = 1024 // a leaf is a few records: of a changed one all are uploaded
	}
	old := start(t, 3, append(env, fmt.Sprintf("KAI_PARTITIONS=%d", partitions), "KAI_BACKUP_URL="+url, "KAI_BACKUP_INTERVAL=0", "KAI_PURGE_AFTER=1s")...)
	old.loadRecords(count)
	keys := old.fill(0, "kept", 200)
	cl := old.Client(1)
	for i := range 100 {
		must(t, cl, "STORED", rig.Command{Verb: "set", Key: fmt.Sprint("gone-", i), Value: "x"})
		must(t, cl, "DELETED", rig.Command{Verb: "delete", Key: fmt.Sprint("gone-", i)})
	}
	before := old.load(s, old.Nodes...)
	gets := old.probe(count)
	time.Sleep(time.Duration(min(2+count/100_000, 10)) * time.Second)
	calm, _ := gets.lap()
	before.stop()
	during := old.load(s+1, old.Nodes...)
	old.MustKai("backup", "create", "--url", url, "--name", "one", "--admin", old.Nodes[0].Admin())
	from, to := old.snapshotTaken("one") // nodes see it half a minute after it was begun, and clients would feel nothing until then
	gets.within(from, to)
	t.Logf("gets beside the first snapshot, %.1f s: %s", to.Sub(from).Seconds(), gets.beside(calm))
	gets.end()
	keys = append(keys, old.fill(0, "later", count/100)...)
	second := time.Now()
	old.MustKai("backup", "create", "--url", url, "--name", "two", "--admin", old.Nodes[2].Admin())
	during.stop()
	var shown [2]struct {
		Records, Bytes, Uploaded int64
		State                    string
	}
	for i, name := range []string{"one", "two"} {
		old.backupJSON(&shown[i], "show", name, "--url", url)
	}
	if a, b := shown[0], shown[1]; a.State != "complete" || b.State != "complete" || b.Records < a.Records+int64(count/100) {
		t.Errorf("first %+v, second %+v", a, b)
	} else if most := 0.05 + 5*float64(b.Records-a.Records)/float64(a.Records); float64(b.Uploaded) > most*float64(a.Uploaded) {
		t.Errorf("first %+v, second %+v: more than %.2f of it", a, b, most)
	}
	names := []string{"one", "two"}
	if dir || count > 100_000 { // nodes look for snapshots each half minute elsewhere
		names = append(names, "quiet", "small")
		old.MustKai("backup", "create", "--url", url, "--name", "quiet", "--admin", old.Nodes[1].Admin())
		old.loadRecords(count / 100) // again: 1 % of the records change, in as many leaves
		old.MustKai("backup", "create", "--url", url, "--name", "small", "--admin", old.Nodes[1].Admin())
		var small struct{ Records, Uploaded int64 }
		old.backupJSON(&small, "show", "small", "--url", url)
		t.Logf("after 1 %% was written again: %.1f %% of the first", 100*float64(small.Uploaded)/float64(shown[0].Uploaded))
		if small.Records < int64(count+len(keys)) || small.Uploaded > shown[0].Uploaded/10 {
			t.Errorf("first %+v, after 1 %% was written again %+v", shown[0], small)
		}
	}
	for _, n := range old.Live() {
		rig.Eventually(t, rig.Slow, "node "+n.Name+" knows of the second snapshot", func() error { // it looks every 30 s in a cloud
			age, err := n.Metric("kai_backup_age_seconds")
			if since := time.Since(second).Seconds(); err == nil && float64(age) > since+1 {
				err = fmt.Errorf("its newest snapshot is %d s old, the second was begun %.0f s ago", age, since)
			}
			return err
		})
		if failures, err := n.Metric("kai_backup_failures_total"); err != nil || failures > 0 {
			t.Errorf("node %s: %d failures, %v", n.Name, failures, err)
		}
	}
	var puts, bytes int64
	for _, n := range old.Live() {
		p, err1 := n.Metric("kai_backup_puts_total")
		b, err2 := n.Metric("kai_backup_bytes_total")
		if err := errors.Join(err1, err2); err != nil {
			t.Error(err)
		}
		puts, bytes = puts+p, bytes+b
	}
	t.Logf("%d snapshots by three nodes: %d PUTs, %d bytes", len(names), puts, bytes)
	if out := old.MustKai("status", "--admin", old.Nodes[1].Admin()); !strings.Contains(out, "newest snapshot") {
		t.Error("kai status does not say how old the newest snapshot is")
	}
	old.MustKai("backup", "verify", "--read-data", "--url", url)

	// Into the cluster it was taken from: what is newer stays, above all deletions, which are not forgotten before a later snapshot.
	must(t, cl, "STORED", rig.Command{Verb: "set", Key: keys[3], Value: "newer"})
	for _, k := range keys[4:100] {
		must(t, cl, "DELETED", rig.Command{Verb: "delete", Key: k})
	}
	rest := 20 * time.Second
	if os.Getenv("KAI_E2E_SOAK") != "" {
		rest = 2 * time.Minute // in which deletions are forgotten that need not wait for a snapshot
	}
	time.Sleep(rest)
	if out, err := old.Kai("backup", "restore", "one", "--url", url, "--admin", old.Nodes[0].Admin()); err == nil || !strings.Contains(out, "--older") {
		t.Errorf("an older snapshot is taken back: %s", out)
	}
	old.MustKai("backup", "restore", "--url", url, "--admin", old.Nodes[0].Admin())
	if r, _ := cl.Do(rig.Command{Verb: "get", Key: keys[3]}); r.Value != "newer" {
		t.Errorf("a newer value became %q", r.Value)
	}
	for _, k := range keys[4:100] {
		must(t, cl, "END", rig.Command{Verb: "get", Key: k})
	}
	for _, n := range old.Nodes {
		n.Kill()
		if err := os.RemoveAll(n.Data); err != nil {
			t.Fatal(err)
		}
	}

	var drill struct{ Restored, Compared, Different int64 }
	old.backupJSON(&drill, "drill", "--url", url, "--dir", t.TempDir())
	if drill.Restored < int64(count) || drill.Compared != drill.Restored || drill.Different != 0 {
		t.Errorf("drill: %+v", drill)
	}
	fresh := start(t, 5, "KAI_PARTITIONS=64")
	began := time.Now()
	fresh.MustKai("backup", "restore", "--url", url, "--admin", fresh.Nodes[3].Admin())
	t.Logf("%d records restored in %.1f s, %.0f a second", shown[1].Records, time.Since(began).Seconds(), float64(shown[1].Records)/time.Since(began).Seconds())
	fresh.checkRecords(count)
	fresh.holds(keys)
	before.ledger.Verify(t, fresh.Live())
	cl = fresh.Client(0)
	for i := range 100 {
		must(t, cl, "END", rig.Command{Verb: "get", Key: fmt.Sprint("gone-", i)})
	}
	// Again: what is newer stays, and is overwritten only if asked to.
	must(t, cl, "STORED", rig.Command{Verb: "set", Key: keys[0], Value: "newer"})
	must(t, cl, "DELETED", rig.Command{Verb: "delete", Key: keys[1]})
	must(t, cl, "DELETED", rig.Command{Verb: "delete", Key: keys[2]})
	fresh.MustKai("backup", "restore", "--url", url, "--admin", fresh.Nodes[0].Admin(), "--prefix", keys[0])
	if r, _ := cl.Do(rig.Command{Verb: "get", Key: keys[0]}); r.Value != "newer" {
		t.Errorf("a newer value became %q", r.Value)
	}
	if out := fresh.MustKai("backup", "restore", "--url", url, "--admin", fresh.Nodes[0].Admin(), "--key", keys[1], "--overwrite"); !strings.Contains(out, "restored 1 of 1 record") {
		t.Errorf("one key: %s", out)
	}
	fresh.holds(keys[1:2])
	must(t, cl, "END", rig.Command{Verb: "get", Key: keys[2]})

	if !dir {
		return // package backup damages others
	}
	packs, err := filepath.Glob(filepath.Join(path, "packs", "*", "*.kp"))
	if err != nil || len(packs) == 0 {
		t.Fatal(packs, err)
	}
	content, err := os.ReadFile(packs[0])
	if err != nil {
		t.Fatal(err)
	}
	content[len(content)/2] ^= 4
	if err := os.WriteFile(packs[0], content, 0o600); err != nil {
		t.Fatal(err)
	}
	named := false
	for _, name := range names {
		out, err := fresh.Kai("backup", "verify", name, "--read-data", "--url", url)
		named = named || err != nil && strings.Contains(out, filepath.Base(packs[0]))
	}
	if !named {
		t.Error("a changed bit is not named")
	}
	failed := 0
	for _, name := range names {
		if _, err := fresh.Kai("backup", "drill", name, "--url", url, "--dir", t.TempDir()); err != nil {
			failed++
		}
	}
	if failed == 0 {
		t.Error("a damaged snapshot passes a drill")
	}
}
