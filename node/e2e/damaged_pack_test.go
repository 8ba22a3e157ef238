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

	"kai/backup"
	"kai/node/console"
	"kai/node/ring"
)

// newestManifest returns the manifest of the newest complete snapshot in a directory.
func newestManifest(t *testing.T, dir string) *backup.Manifest {
	t.Helper()
	raw, err := backup.OpenDir(dir, false)
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()
	all, err := backup.List(t.Context(), &backup.Bucket{Bucket: raw})
	if all = slices.DeleteFunc(all, func(s backup.Summary) bool { return !s.Complete() }); len(all) == 0 {
		t.Fatalf("the bucket has no snapshot: %v", err)
	}
	return all[len(all)-1].Manifest
}

// damageRecords overwrites four bytes in the largest pack of m that holds records rather than tables.
func damageRecords(t *testing.T, dir string, m *backup.Manifest) {
	t.Helper()
	packs := m.Packs()
	for _, e := range m.Entries {
		for _, table := range append(slices.Clone(e.Bases), e.Table) {
			delete(packs, table.Pack)
		}
	}
	var largest backup.PackID
	for id, size := range packs {
		if size > packs[largest] {
			largest = id
		}
	}
	paths, _ := filepath.Glob(filepath.Join(dir, "packs", "*", largest.String()+"*"))
	if len(paths) != 1 {
		t.Fatalf("found %d files for pack %s", len(paths), largest)
	}
	content, err := os.ReadFile(paths[0])
	if err == nil {
		copy(content[len(content)/2:], "????")
		err = os.WriteFile(paths[0], content, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func partitionOf(key string) ring.Partition { return ring.PartitionOf(ring.Hash([]byte(key)), 16) }

// unserved returns the keys of the partitions that answer with errors, and fails the test if any other key is missing
// or wrong. Each error takes a request timeout, so a partition is given up after three in a row.
func (c *cluster) unserved(keys []string) (refused []string) {
	c.t.Helper()
	cl, failures := c.client(0), map[ring.Partition]int{}
	for _, key := range keys {
		p := partitionOf(key)
		for served := false; !served && failures[p] < 3; {
			r, usable := cl.do(command{verb: "get", key: key})
			if !usable {
				cl = c.client(0)
			}
			switch served = r.value == valueOf(key); {
			case served:
				failures[p] = 0
			case r.word == "END" || r.value != "":
				c.t.Fatalf("%s is served as %q", key, r.value)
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
	c.t.Helper()
	eventually(c.t, slow, "all keys are served", func() error {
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
	c.mustKai("backup", "create", "--url", url, "--admin", c.nodes[0].admin())
	damageRecords(t, dir, newestManifest(t, dir))
	c.hibernate(3)
	c.destroy()
	c.mustStart(c.nodes[:3]...)
	c.awaitAllServed(keys)

	// The first snapshot of this generation is its only one, and there is no log of these writes.
	for i := range 12 {
		keys = append(keys, c.fill(i%3, fmt.Sprint("late", i), 10)...)
	}
	c.hibernate(3)
	m := newestManifest(t, dir)
	damageRecords(t, dir, m)
	old := filepath.Join(t.TempDir(), "old")
	if err := os.Rename(c.nodes[0].data, old); err != nil {
		t.Fatal(err)
	}
	c.destroy()
	c.mustStart(c.nodes[:3]...)
	refused := c.unserved(keys)
	if len(refused) == 0 || len(refused) > len(keys)/2 {
		t.Fatalf("%d of %d keys are refused; want only those of the damaged frame", len(refused), len(keys))
	}
	fix := "kai backup salvage " + m.Snapshot
	if _, text := c.nodes[1].readyz(); !strings.Contains(text, fix) || !c.anyLogged(fix) {
		t.Errorf("/readyz or the log does not name the fix: %s", text)
	}
	h := c.awaitDoctor(c.nodes[2], 3, console.Unavailable, "partitions_not_loaded")
	if !strings.Contains(h.NextStep, fix) {
		t.Errorf("kai doctor advises: %s", h.NextStep)
	}
	if out, err := c.kai("backup", "salvage", m.Snapshot, "--url", url); err == nil {
		t.Errorf("kai backup salvage finds nothing to do: %s", out)
	}

	// The other partitions take writes and hibernate. The old disk still fits after that.
	for i := range 32 {
		key := fmt.Sprint("fresh", i)
		if !slices.ContainsFunc(refused, func(other string) bool { return partitionOf(other) == partitionOf(key) }) {
			must(t, c.client(0), "STORED", command{verb: "set", key: key, value: valueOf(key)})
			keys = append(keys, key)
		}
	}
	c.hibernate(3)
	c.destroy()
	c.mustStart(c.nodes[:3]...)
	c.mustStart(c.nodes[3])
	c.stopTogether(c.nodes[1])
	eventually(t, slow, "all partitions have moved to the new node", func() error { return c.balanced(3 * 16) })
	if again := c.unserved(keys); !slices.Equal(again, refused) {
		t.Fatalf("%d keys are refused after another resume and a replacement; before, %d were",
			len(again), len(refused))
	}
	c.mustKai("backup", "salvage", newestManifest(t, dir).Snapshot, "--url", url, "--from", old)
	c.awaitAllServed(keys)
	c.awaitDoctor(c.nodes[0], 0, console.Healthy)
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
	c.mustKai("backup", "create", "--url", url, "--admin", c.nodes[0].admin())
	c.awaitRecoveryPoint(c.nodes[0], time.Now())
	cl := c.client(0)
	if _, err := io.WriteString(cl.nc, "flush_all\r\n"); err != nil {
		t.Fatal(err)
	}
	_ = cl.nc.SetDeadline(time.Now().Add(slow))
	if line, err := cl.line(); line != "OK" {
		t.Fatalf("flush_all: %q, %v", line, err)
	}
	keys := c.fill(1, "kept", 600)
	for _, key := range keys[:100] {
		must(t, cl, "DELETED", command{verb: "delete", key: key})
	}
	keys, gone = keys[100:], append(gone, keys[:100]...)
	c.mustKai("backup", "create", "--url", url, "--admin", c.nodes[0].admin())
	older := newestManifest(t, dir)
	c.awaitRecoveryPoint(c.nodes[0], time.Now())
	keys = append(keys, c.fill(2, "last", 20)...)
	c.hibernate(3)
	c.destroy()
	damageRecords(t, dir, older)
	c.mustStart(c.nodes...)
	if refused := c.unserved(keys); len(refused) > 0 || !c.anyLogged("rebuilt exactly") {
		t.Fatalf("%d keys are refused, or no partition was rebuilt", len(refused))
	}
	if back, err := c.nodes[0].readBack(gone); err != nil || len(back) > 0 {
		t.Errorf("%d deleted or flushed keys are back: %v", len(back), err)
	}
}

// TestSalvageAcceptsLoss has a single node, whose only snapshot is damaged.
func TestSalvageAcceptsLoss(t *testing.T) {
	dir := t.TempDir()
	url := "file://" + dir
	c := prepare(t, 1, withBucket(url, "KAI_HIBERNATE=true")...)
	c.configure(1)
	c.mustStart(c.nodes...)
	keys := c.fill(0, strings.Repeat("k", 200), 1000)
	c.hibernate(1)
	m := newestManifest(t, dir)
	damageRecords(t, dir, m)
	c.destroy()
	c.mustStart(c.nodes...)
	refused := c.unserved(keys)
	if len(refused) == 0 || len(refused) == len(keys) {
		t.Fatalf("%d of %d keys are refused; want only those of the damaged frame", len(refused), len(keys))
	}
	c.mustKai("backup", "create", "--url", url, "--admin", c.nodes[0].admin())
	if out, err := c.kai("backup", "verify", "--url", url); err == nil || !strings.Contains(out, m.Snapshot) {
		t.Errorf("a snapshot without those partitions passes for whole: %s", out)
	}
	if out, err := c.kai("backup", "salvage", m.Snapshot, "--url", url, "--confirm", "other"); err == nil {
		t.Errorf("the wrong name was accepted: %s", out)
	}
	c.mustKai("backup", "salvage", m.Snapshot, "--url", url, "--confirm", "e2e")
	eventually(t, slow, "the partitions accept writes", func() error {
		cl := c.client(0)
		for _, key := range refused {
			if r, _ := cl.do(command{verb: "set", key: key, value: valueOf(key)}); r.word != "STORED" {
				return fmt.Errorf("set: %s%s", r.word, r.why)
			}
		}
		return nil
	})
	c.awaitAllServed(keys)
	eventually(t, 2*slow, "the node replaces the incomplete snapshot", func() error {
		_, err := c.kai("backup", "verify", "--url", url)
		return err
	})
}

// TestSetAsideIsFreedBeforeReadiness has a new node that waits for its replicas, and so may need that space first.
func TestSetAsideIsFreedBeforeReadiness(t *testing.T) {
	c := hibernating(t, 4, "file://"+t.TempDir(), "KAI_REPLACE_AFTER=1h")
	c.nodes[2].kill()
	n := c.nodes[3]
	mark := filepath.Join(n.data, "superseded", "needed") // it is removed in the step that frees the data
	err := errors.Join(os.MkdirAll(filepath.Dir(mark), 0o750), os.WriteFile(mark, nil, 0o600), n.start())
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, slow, "the node has dealt with the data", func() error {
		if _, err := os.Stat(mark); err == nil {
			return errors.New("it is still marked as needed")
		}
		return nil
	})
	if ready, _ := n.readyz(); ready {
		t.Error("the node is ready although a member is down")
	}
}
