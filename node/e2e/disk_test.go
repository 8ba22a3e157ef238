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
)

// smallDisk mounts a tmpfs of a few MiB for a node's data. It skips the test where that is forbidden.
func smallDisk(t *testing.T, n *node, megabytes int) {
	t.Helper()
	if err := os.MkdirAll(n.data, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mount("e2e", n.data, "tmpfs", 0, fmt.Sprintf("size=%dm", megabytes)); err != nil {
		t.Skipf("SKIPPED: this machine mounts no tmpfs: %v", err)
	}
	t.Cleanup(func() {
		n.kill()
		if err := syscall.Unmount(n.data, syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
}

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
	eventually(t, slow, "the disk is nearly filled", take(max(leave, 128<<20)))
	time.Sleep(time.Second) // part of the fault: the disk fills in two steps
	eventually(t, slow, "the disk is filled", take(leave))
	return func() { os.Remove(f.Name()) }
}

// bulk is a large value for a key of a set test.
func bulk(key string) string { return valueOf(key) + " " + strings.Repeat("x", 64<<10) }

// TestDiskFull fills the disk of a node while it is written to.
func TestDiskFull(t *testing.T) {
	wanted(t)
	needsRoot(t, "mount a small disk")
	t.Run("one node", diskFullAlone)
	t.Run("one of three", diskFullOfThree)
}

// diskFullAlone: a node alone must refuse writes and go on with reads, and write again when it can.
func diskFullAlone(t *testing.T) {
	c := prepare(t, 1)
	n := c.nodes[0]
	smallDisk(t, n, 1024)
	c.found()
	keys := c.fill(0, "small", 200)
	release := hog(t, n.data, 8<<20)
	cl := c.client(0)
	var full reply
	acknowledged := map[string]bool{}
	for i := 0; full.why == ""; i++ {
		if i == 4096 {
			t.Fatal("256 MiB went onto a disk with 8 MiB free; is the node writing there at all?")
		}
		key := fmt.Sprintf("bulk-%d", i)
		r, ok := cl.do(command{verb: "set", key: key, value: bulk(key)})
		if _, running := n.running(); !ok || !running || r.fate == senseless {
			t.Fatalf("a write to a full disk must be answered with SERVER_ERROR; running %v, reply %s%s", running, r.word, r.why)
		}
		if r.word == "STORED" {
			acknowledged[key] = true
		}
		full = r
	}
	t.Logf("full after %d values of 64 KiB: %s", len(acknowledged), full.why)
	if !strings.Contains(full.why, "disks") {
		t.Errorf("the client is not told why: %s", full.why)
	}
	c.holds(keys)
	bulkHolds(t, cl, acknowledged)
	release()
	eventually(t, slow, "writes go on when the disk has room", func() error {
		if r, ok := cl.do(command{verb: "set", key: "after", value: "1"}); r.word != "STORED" || !ok {
			return fmt.Errorf("%s%s", r.word, r.why)
		}
		return nil
	})
	c.holds(keys)
	bulkHolds(t, cl, acknowledged)
	n.kill()
	c.again()
	c.holds(keys)
	bulkHolds(t, c.client(0), acknowledged)
}

func bulkHolds(t *testing.T, cl *client, keys map[string]bool) {
	t.Helper()
	for key := range keys {
		if r, _ := cl.do(command{verb: "get", key: key}); r.value != bulk(key) {
			t.Errorf("%s was acknowledged; now %s%s, %d bytes", key, r.word, r.why, len(r.value))
		}
	}
}

// diskFullOfThree: the two others carry on, for clients of the full node too.
func diskFullOfThree(t *testing.T) {
	c := prepare(t, 3)
	n := c.nodes[2]
	smallDisk(t, n, 1024)
	c.found()
	keys := c.fill(2, "small", 200)
	release := hog(t, n.data, 2<<20)
	for i := range 3 {
		cl := c.client(i)
		for k := range 100 {
			q := command{verb: "set", key: fmt.Sprintf("bulk-%d-%d", i, k), value: strings.Repeat("y", 64<<10)}
			eventually(t, slow, "the cluster goes on", func() error { // the first that hit the full disk may fail
				if r, ok := cl.do(q); r.word != "STORED" || !ok {
					return fmt.Errorf("set through node %s: %s%s", c.nodes[i].name, r.word, r.why)
				}
				return nil
			})
		}
	}
	if _, running := n.running(); !running {
		t.Fatalf("the node with the full disk has ended:\n%s", n.tail(10))
	}
	ready, why := n.readyz()
	t.Logf("the node with the full disk: ready %v: %s", ready, strings.TrimSpace(why))
	c.holds(keys)
	release()
	c.again()
	c.holds(keys)
	eventually(t, slow, "the node accepts writes again", func() error {
		full, err := n.metric("kai_store_full")
		if full != 0 {
			return errors.New("its disk is still reported as full")
		}
		return err
	})
	c.nodes[0].kill()
	eventually(t, slow, "the recovered node votes", func() error {
		return (&cluster{nodes: c.nodes[1:]}).serves()
	})
}

// TestFullDiskIsRelieved: clients that have filled a disk make room by deleting.
func TestFullDiskIsRelieved(t *testing.T) {
	wanted(t)
	needsRoot(t, "mount a small disk")
	c := prepare(t, 1, "KAI_PURGE_AFTER=1s", "KAI_CACHE_BYTES=16MiB")
	smallDisk(t, c.nodes[0], 800)
	c.found()
	cl := c.client(0)
	set := func(i int) error {
		if r, ok := cl.do(command{verb: "set", key: fmt.Sprintf("bulk-%d", i), value: strings.Repeat("y", 256<<10)}); r.word != "STORED" || !ok {
			return fmt.Errorf("%s%s", r.word, r.why)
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
		eventually(t, slow, "what fills the disk can be deleted", func() error {
			if r, ok := cl.do(command{verb: "delete", key: key}); r.word != "DELETED" && r.word != "NOT_FOUND" || !ok {
				return fmt.Errorf("%s%s", r.word, r.why)
			}
			return nil
		})
	}
	for i := range full / 2 {
		eventually(t, slow, "there is room again", func() error { return set(i) })
	}
	t.Logf("full after %d values of 256 KiB, and half as many again", full)
}

// TestFullDisksAreRelieved: with snapshots, too, though each of three replicas lacks what it had no room for and others have.
func TestFullDisksAreRelieved(t *testing.T) {
	wanted(t)
	needsRoot(t, "mount a small disk")
	url := "file://" + t.TempDir()
	c := prepare(t, 3, "KAI_PURGE_AFTER=1s", "KAI_CACHE_BYTES=16MiB", "KAI_PARTITIONS=64", "KAI_BACKUP_URL="+url, "KAI_BACKUP_INTERVAL=0")
	for _, n := range c.nodes {
		smallDisk(t, n, 760)
	}
	c.found()
	set := func(cl *client, key string) error {
		if r, ok := cl.do(command{verb: "set", key: key, value: strings.Repeat("y", 32<<10)}); r.word != "STORED" || !ok {
			return fmt.Errorf("%s%s", r.word, r.why)
		}
		return nil
	}
	var tried [6]int // by client
	var wait sync.WaitGroup
	for w := range tried {
		cl := c.client(w % 3)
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
	if err := set(c.client(0), "one-more"); err == nil || !strings.Contains(err.Error(), "disks") {
		t.Fatalf("the disks are not full: %v", err)
	}
	for w, n := range tried {
		cl := c.client(w % 3)
		wait.Go(func() {
			for i := range n {
				if i%10 == 0 { // those stay, whoever has them
					continue
				}
				for end := time.Now().Add(slow); ; time.Sleep(20 * time.Millisecond) {
					r, ok := cl.do(command{verb: "delete", key: fmt.Sprintf("bulk-%d-%d", w, i)})
					if r.word == "DELETED" || r.word == "NOT_FOUND" {
						break
					}
					if !ok || time.Now().After(end) {
						t.Errorf("delete: %s%s", r.word, r.why)
						return
					}
				}
			}
		})
	}
	wait.Wait()
	time.Sleep(12 * time.Second) // the snapshot's cut must be later than the deletions by any node's clock
	began := time.Now()
	c.mustKai("backup", "create", "--url", url, "--name", "one", "--admin", c.nodes[0].admin())
	if took := time.Since(began); took > 40*time.Second {
		t.Errorf("the snapshot took %v", took)
	}
	cl := c.client(0)
	for i := range 20 {
		eventually(t, slow, "there is room again", func() error { return set(cl, fmt.Sprint("new-", i)) })
	}
	t.Logf("room %v after the snapshot was begun", time.Since(began))
}
