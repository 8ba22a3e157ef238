//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/test/judge"
	"kai/node/internal/test/rig"
)

func partitionOf(key string) ring.Partition { return ring.PartitionOf(ring.Hash([]byte(key)), 16) }

// unserved returns the keys of the partitions that answer with errors, and fails the test if any other key is missing
// or wrong. Each error takes a request timeout, so a partition is given up after three in a row.
func (c *cluster) unserved(keys []string) (refused []string) {
	c.T.Helper()
	cl, failures := c.Client(0), map[ring.Partition]int{}
	for _, key := range keys {
		p := partitionOf(key)
		for served := false; !served && failures[p] < 3; {
			r, usable := cl.Do(rig.Command{Verb: "get", Key: key})
			if !usable {
				cl = c.Client(0)
			}
			switch served = r.Value == judge.ValueOf(key); {
			case served:
				failures[p] = 0
			case r.Word == "END" || r.Value != "":
				c.T.Fatalf("%s is served as %q", key, r.Value)
			default:
				failures[p]++
			}
		}
		if failures[p] > 0 {
			refused = append(refused, key)
		}
	}
	return refused
}

func (c *cluster) awaitAllServed(keys []string) {
	c.T.Helper()
	rig.Eventually(c.T, rig.Slow, "all keys are served", func() error {
		if left := c.unserved(keys); len(left) > 0 {
			return fmt.Errorf("%d keys are refused", len(left))
		}
		return nil
	})
}

// TestDamagedPack damages a pack before a hibernation, and then one after a hibernation that nothing can rebuild.
func TestDamagedPack(t *testing.T) {
	dir := t.TempDir()
	url := "file://" + dir
	c := hibernating(t, 4, url)
	var keys []string
	for i := range 12 { // keys of this size give each partition a frame of its own
		keys = append(keys, c.fill(i%3, fmt.Sprint("key", i, strings.Repeat("k", 200)), 100)...)
	}
	c.MustKai("backup", "create", "--url", url, "--admin", c.Nodes[0].Admin())
	rig.DamageRecords(t, dir, rig.NewestManifest(t, dir))
	c.hibernate(3)
	c.destroy()
	c.MustStart(c.Nodes[:3]...)
	c.awaitAllServed(keys)

	// The first snapshot of this generation is its only one, and there is no log of these writes.
	for i := range 12 {
		keys = append(keys, c.fill(i%3, fmt.Sprint("late", i), 10)...)
	}
	c.hibernate(3)
	m := rig.NewestManifest(t, dir)
	rig.DamageRecords(t, dir, m)
	old := filepath.Join(t.TempDir(), "old")
	if err := os.Rename(c.Nodes[0].Data, old); err != nil {
		t.Fatal(err)
	}
	c.destroy()
	c.MustStart(c.Nodes[:3]...)
	refused := c.unserved(keys)
	if len(refused) == 0 || len(refused) > len(keys)/2 {
		t.Fatalf("%d of %d keys are refused; want only those of the damaged frame", len(refused), len(keys))
	}
	fix := "kai backup salvage " + m.Snapshot
	if _, text := c.Nodes[1].Readyz(); !strings.Contains(text, fix) || !c.anyLogged(fix) {
		t.Errorf("/readyz or the log does not name the fix: %s", text)
	}
	h := c.awaitDoctor(c.Nodes[2], 3, console.Unavailable, "partitions_not_loaded")
	if !strings.Contains(h.NextStep, fix) {
		t.Errorf("kai doctor advises: %s", h.NextStep)
	}
	if out, err := c.Kai("backup", "salvage", m.Snapshot, "--url", url); err == nil {
		t.Errorf("kai backup salvage finds nothing to do: %s", out)
	}

	// The other partitions take writes and hibernate. The old disk still fits after that.
	for i := range 32 {
		key := fmt.Sprint("fresh", i)
		if !slices.ContainsFunc(refused, func(other string) bool { return partitionOf(other) == partitionOf(key) }) {
			must(t, c.Client(0), "STORED", rig.Command{Verb: "set", Key: key, Value: judge.ValueOf(key)})
			keys = append(keys, key)
		}
	}
	c.hibernate(3)
	c.destroy()
	c.MustStart(c.Nodes[:3]...)
	c.MustStart(c.Nodes[3])
	c.stopTogether(c.Nodes[1])
	rig.Eventually(t, rig.Slow, "all partitions have moved to the new node", func() error { return c.Balanced(3 * 16) })
	if again := c.unserved(keys); !slices.Equal(again, refused) {
		t.Fatalf("%d keys are refused after another resume and a replacement; before, %d were",
			len(again), len(refused))
	}
	untouched := t.TempDir()
	c.Check(rig.CopyTree(old, untouched))
	c.MustKai("backup", "salvage", rig.NewestManifest(t, dir).Snapshot, "--url", url, "--from", old)
	if err := rig.RunQuietly("diff", "--recursive", "--brief", old, untouched); err != nil {
		t.Errorf("the command has changed the last copy: %v", err)
	}
	c.awaitAllServed(keys)
	c.awaitDoctor(c.Nodes[0], 0, console.Healthy)
}

// TestResumeRebuildsFromTheLog damages a pack after a hibernation, in an encrypted bucket.
func TestResumeRebuildsFromTheLog(t *testing.T) {
	dir := t.TempDir()
	url := "file://" + dir
	const key = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="
	t.Setenv("KAI_BACKUP_KEY", key)
	c := hibernating(t, 3, url, "KAI_BACKUP_CONTINUOUS=1s", "KAI_BACKUP_INTERVAL=24h", "KAI_BACKUP_KEY="+key,
		"KAI_FLUSH_ALL=true")
	gone := c.fill(0, "flushed", 100)
	c.MustKai("backup", "create", "--url", url, "--admin", c.Nodes[0].Admin())
	c.awaitRecoveryPoint(c.Nodes[0], time.Now())
	cl := c.Client(0)
	if _, err := io.WriteString(cl.Conn, "flush_all\r\n"); err != nil {
		t.Fatal(err)
	}
	_ = cl.Conn.SetDeadline(time.Now().Add(rig.Slow))
	if line, err := cl.Line(); line != "OK" {
		t.Fatalf("flush_all: %q, %v", line, err)
	}
	keys := c.fill(1, "kept", 600)
	for _, key := range keys[:100] {
		must(t, cl, "DELETED", rig.Command{Verb: "delete", Key: key})
	}
	keys, gone = keys[100:], append(gone, keys[:100]...)
	c.MustKai("backup", "create", "--url", url, "--admin", c.Nodes[0].Admin())
	older := rig.NewestManifest(t, dir)
	c.awaitRecoveryPoint(c.Nodes[0], time.Now())
	keys = append(keys, c.fill(2, "last", 20)...)
	c.hibernate(3)
	c.destroy()
	rig.DamageRecords(t, dir, older)
	c.MustStart(c.Nodes...)
	if refused := c.unserved(keys); len(refused) > 0 || !c.anyLogged("rebuilt exactly") {
		t.Fatalf("%d keys are refused, or no partition was rebuilt", len(refused))
	}
	if back, err := c.Nodes[0].ReadBack(gone); err != nil || len(back) > 0 {
		t.Errorf("%d deleted or flushed keys are back: %v", len(back), err)
	}
}

// TestSalvageAcceptsLoss has a single node, whose only snapshot is damaged.
func TestSalvageAcceptsLoss(t *testing.T) {
	dir := t.TempDir()
	url := "file://" + dir
	c := prepare(t, 1, withBucket(url, "KAI_HIBERNATE=true")...)
	c.Configure(1)
	c.MustStart(c.Nodes...)
	keys := c.fill(0, strings.Repeat("k", 200), 1000)
	c.hibernate(1)
	m := rig.NewestManifest(t, dir)
	rig.DamageRecords(t, dir, m)
	c.destroy()
	c.MustStart(c.Nodes...)
	refused := c.unserved(keys)
	if len(refused) == 0 || len(refused) == len(keys) {
		t.Fatalf("%d of %d keys are refused; want only those of the damaged frame", len(refused), len(keys))
	}
	c.MustKai("backup", "create", "--url", url, "--admin", c.Nodes[0].Admin())
	if out, err := c.Kai("backup", "verify", "--url", url); err == nil || !strings.Contains(out, m.Snapshot) {
		t.Errorf("a snapshot without those partitions passes for whole: %s", out)
	}
	if out, err := c.Kai("backup", "salvage", m.Snapshot, "--url", url, "--confirm", "other"); err == nil {
		t.Errorf("the wrong name was accepted: %s", out)
	}
	c.MustKai("backup", "salvage", m.Snapshot, "--url", url, "--confirm", "e2e")
	rig.Eventually(t, rig.Slow, "the partitions accept writes", func() error {
		cl := c.Client(0)
		for _, key := range refused {
			if r, _ := cl.Do(rig.Command{Verb: "set", Key: key, Value: judge.ValueOf(key)}); r.Word != "STORED" {
				return fmt.Errorf("set: %s%s", r.Word, r.Why)
			}
		}
		return nil
	})
	c.awaitAllServed(keys)
	rig.Eventually(t, 2*rig.Slow, "the node replaces the incomplete snapshot", func() error {
		_, err := c.Kai("backup", "verify", "--url", url)
		return err
	})
}

// TestSetAsideIsFreedBeforeReadiness has a new node that waits for its replicas, and so may need that space first.
func TestSetAsideIsFreedBeforeReadiness(t *testing.T) {
	c := hibernating(t, 4, "file://"+t.TempDir(), "KAI_REPLACE_AFTER=1h")
	c.Nodes[2].Kill()
	n := c.Nodes[3]
	mark := filepath.Join(n.Data, "superseded", "needed") // it is removed in the step that frees the data
	err := errors.Join(os.MkdirAll(filepath.Dir(mark), 0o750), os.WriteFile(mark, nil, 0o600), n.Start())
	if err != nil {
		t.Fatal(err)
	}
	rig.Eventually(t, rig.Slow, "the node has dealt with the data", func() error {
		if _, err := os.Stat(mark); err == nil {
			return errors.New("it is still marked as needed")
		}
		return nil
	})
	if ready, _ := n.Readyz(); ready {
		t.Error("the node is ready although a member is down")
	}
}
