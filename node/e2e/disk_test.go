//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"kai/node/internal/test/judge"
	"kai/node/internal/test/rig"
)

// hog takes all of the disk but some bytes, and returns what gives it back. It leaves a node the moment that it has when other processes fill a disk: what it began to write
// when there was room must find it, since a hole in a memory map that the disk cannot fill ends the process.
func hog(t *testing.T, dir string, leave int64) (release func()) {
	t.Helper()
	f, err := os.Create(filepath.Join(dir, "hog"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	take := func(leave int64) func() error {
		return func() error { // it may fail: the node takes room meanwhile
			var s syscall.Statfs_t
			own, err := f.Stat()
			if err := errors.Join(err, syscall.Statfs(dir, &s)); err != nil {
				return err
			}
			n := int64(s.Bavail)*s.Bsize - leave
			if n <= 0 {
				return nil
			}
			return syscall.Fallocate(int(f.Fd()), 0, own.Size(), n)
		}
	}
	rig.Eventually(t, rig.Slow, "the disk is nearly filled", take(max(leave, 128<<20)))
	time.Sleep(time.Second) // part of the fault: the disk fills in two steps
	rig.Eventually(t, rig.Slow, "the disk is filled", take(leave))
	return func() { os.Remove(f.Name()) }
}

// bulk is a large value for a key of a set test.
func bulk(key string) string { return judge.ValueOf(key) + " " + strings.Repeat("x", 64<<10) }

// TestDiskFull fills the disk of a node while it is written to.
func TestDiskFull(t *testing.T) {
	rig.Wanted(t)
	rig.NeedsRoot(t, "mount a small disk")
	t.Run("one node", diskFullAlone)
	t.Run("one of three", diskFullOfThree)
}

// diskFullAlone: a node alone must refuse writes and go on with reads, and write again when it can.
func diskFullAlone(t *testing.T) {
	c := prepare(t, 1)
	n := c.Nodes[0]
	rig.SmallDisk(t, n, 1024)
	c.found()
	keys := c.fill(0, "small", 200)
	release := hog(t, n.Data, 8<<20)
	cl := c.Client(0)
	var full rig.Reply
	acknowledged := map[string]bool{}
	for i := 0; full.Why == ""; i++ {
		if i == 4096 {
			t.Fatal("256 MiB went onto a disk with 8 MiB free; is the node writing there at all?")
		}
		key := fmt.Sprintf("bulk-%d", i)
		r, ok := cl.Do(rig.Command{Verb: "set", Key: key, Value: bulk(key)})
		if _, running := n.Running(); !ok || !running || r.Fate == rig.Senseless {
			t.Fatalf("a write to a full disk must be answered with SERVER_ERROR; running %v, reply %s%s", running, r.Word, r.Why)
		}
		if r.Word == "STORED" {
			acknowledged[key] = true
		}
		full = r
	}
	t.Logf("full after %d values of 64 KiB: %s", len(acknowledged), full.Why)
	if !strings.Contains(full.Why, "disks") {
		t.Errorf("the client is not told why: %s", full.Why)
	}
	c.holds(keys)
	bulkHolds(t, cl, acknowledged)
	release()
	rig.Eventually(t, rig.Slow, "writes go on when the disk has room", func() error {
		if r, ok := cl.Do(rig.Command{Verb: "set", Key: "after", Value: "1"}); r.Word != "STORED" || !ok {
			return fmt.Errorf("%s%s", r.Word, r.Why)
		}
		return nil
	})
	c.holds(keys)
	bulkHolds(t, cl, acknowledged)
	n.Kill()
	c.Again()
	c.holds(keys)
	bulkHolds(t, c.Client(0), acknowledged)
}

func bulkHolds(t *testing.T, cl *rig.Client, keys map[string]bool) {
	t.Helper()
	for key := range keys {
		if r, _ := cl.Do(rig.Command{Verb: "get", Key: key}); r.Value != bulk(key) {
			t.Errorf("%s was acknowledged; now %s%s, %d bytes", key, r.Word, r.Why, len(r.Value))
		}
	}
}

// diskFullOfThree: the two others carry on, for clients of the full node too.
func diskFullOfThree(t *testing.T) {
	c := prepare(t, 3)
	n := c.Nodes[2]
	rig.SmallDisk(t, n, 1024)
	c.found()
	keys := c.fill(2, "small", 200)
	release := hog(t, n.Data, 2<<20)
	for i := range 3 {
		cl := c.Client(i)
		for k := range 100 {
			q := rig.Command{Verb: "set", Key: fmt.Sprintf("bulk-%d-%d", i, k), Value: strings.Repeat("y", 64<<10)}
			rig.Eventually(t, rig.Slow, "the cluster goes on", func() error { // the first that hit the full disk may fail
				if r, ok := cl.Do(q); r.Word != "STORED" || !ok {
					return fmt.Errorf("set through node %s: %s%s", c.Nodes[i].Name, r.Word, r.Why)
				}
				return nil
			})
		}
	}
	if _, running := n.Running(); !running {
		t.Fatalf("the node with the full disk has ended:\n%s", n.Tail(10))
	}
	ready, why := n.Readyz()
	t.Logf("the node with the full disk: ready %v: %s", ready, strings.TrimSpace(why))
	c.holds(keys)
	release()
	c.Again()
	c.holds(keys)
	rig.Eventually(t, rig.Slow, "the node accepts writes again", func() error {
		full, err := n.Metric("kai_store_full")
		if full != 0 {
			return errors.New("its disk is still reported as full")
		}
		return err
	})
	c.Nodes[0].Kill()
	rig.Eventually(t, rig.Slow, "the recovered node votes", func() error {
		return (&rig.Cluster{Nodes: c.Nodes[1:]}).Serves()
	})
}

// TestFullDiskIsRelieved: clients that have filled a disk make room by deleting.
func TestFullDiskIsRelieved(t *testing.T) {
	rig.Wanted(t)
	rig.NeedsRoot(t, "mount a small disk")
	c := prepare(t, 1, "KAI_PURGE_AFTER=1s", "KAI_CACHE_BYTES=16MiB")
	rig.SmallDisk(t, c.Nodes[0], 800)
	c.found()
	cl := c.Client(0)
	set := func(i int) error {
		if r, ok := cl.Do(rig.Command{Verb: "set", Key: fmt.Sprintf("bulk-%d", i), Value: strings.Repeat("y", 256<<10)}); r.Word != "STORED" || !ok {
			return fmt.Errorf("%s%s", r.Word, r.Why)
		}
		return nil
	}
	full := 0
	for err := error(nil); err == nil || !strings.Contains(err.Error(), "disks"); err = set(full) {
		if full++; full == 4000 {
			t.Fatal("1 GB went onto a disk of 800 MB")
		}
	}
	for i := range full {
		key := fmt.Sprintf("bulk-%d", i)
		rig.Eventually(t, rig.Slow, "what fills the disk can be deleted", func() error {
			if r, ok := cl.Do(rig.Command{Verb: "delete", Key: key}); r.Word != "DELETED" && r.Word != "NOT_FOUND" || !ok {
				return fmt.Errorf("%s%s", r.Word, r.Why)
			}
			return nil
		})
	}
	for i := range full / 2 {
		rig.Eventually(t, rig.Slow, "there is room again", func() error { return set(i) })
	}
	t.Logf("full after %d values of 256 KiB, and half as many again", full)
}

// TestFullDisksAreRelieved: with snapshots, too, though each of three replicas lacks what it had no room for and others have.
func TestFullDisksAreRelieved(t *testing.T) {
	rig.Wanted(t)
	rig.NeedsRoot(t, "mount a small disk")
	url := "file://" + t.TempDir()
	c := prepare(t, 3, "KAI_PURGE_AFTER=1s", "KAI_CACHE_BYTES=16MiB", "KAI_PARTITIONS=64", "KAI_BACKUP_URL="+url, "KAI_BACKUP_INTERVAL=0")
	for _, n := range c.Nodes {
		rig.SmallDisk(t, n, 760)
	}
	c.found()
	set := func(cl *rig.Client, key string) error {
		if r, ok := cl.Do(rig.Command{Verb: "set", Key: key, Value: strings.Repeat("y", 32<<10)}); r.Word != "STORED" || !ok {
			return fmt.Errorf("%s%s", r.Word, r.Why)
		}
		return nil
	}
	var tried [6]int // by client
	var wait sync.WaitGroup
	for w := range tried {
		cl := c.Client(w % 3)
		wait.Go(func() { // the disks are full at one time here and at another there
			for refused := 0; tried[w] < 4000 && refused < 100; tried[w]++ {
				if set(cl, fmt.Sprintf("bulk-%d-%d", w, tried[w])) != nil {
					refused++
					time.Sleep(50 * time.Millisecond)
				}
			}
		})
	}
	wait.Wait()
	if err := set(c.Client(0), "one-more"); err == nil || !strings.Contains(err.Error(), "disks") {
		t.Fatalf("the disks are not full: %v", err)
	}
	for w, n := range tried {
		cl := c.Client(w % 3)
		wait.Go(func() {
			for i := range n {
				if i%10 == 0 { // those stay, whoever has them
					continue
				}
				for end := time.Now().Add(rig.Slow); ; time.Sleep(20 * time.Millisecond) {
					r, ok := cl.Do(rig.Command{Verb: "delete", Key: fmt.Sprintf("bulk-%d-%d", w, i)})
					if r.Word == "DELETED" || r.Word == "NOT_FOUND" {
						break
					}
					if !ok || time.Now().After(end) {
						t.Errorf("delete: %s%s", r.Word, r.Why)
						return
					}
				}
			}
		})
	}
	wait.Wait()
	time.Sleep(12 * time.Second) // the snapshot's cut must be later than the deletions by any node's clock
	began := time.Now()
	c.MustKai("backup", "create", "--url", url, "--name", "one", "--admin", c.Nodes[0].Admin())
	if took := time.Since(began); took > 40*time.Second {
		t.Errorf("the snapshot took %v", took)
	}
	cl := c.Client(0)
	for i := range 20 {
		rig.Eventually(t, rig.Slow, "there is room again", func() error { return set(cl, fmt.Sprint("new-", i)) })
	}
	t.Logf("room %v after the snapshot was begun", time.Since(began))
}
