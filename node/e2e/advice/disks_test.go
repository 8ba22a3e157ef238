//go:build linux && (amd64 || arm64)

package advice

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"kai/node/internal/test/rig"
)

// Sizes of a disk in MiB. A cramped one holds a node's files, but not its reserve.
const roomy, cramped = 2048, 200

func (c *cluster) resize(n *rig.Node, megabytes int) {
	c.T.Helper()
	c.Check(syscall.Mount("", n.Data, "", syscall.MS_REMOUNT, fmt.Sprintf("size=%dm", megabytes)))
}

// onSmallDisk starts a cluster whose last node has a disk that can be resized.
func onSmallDisk(t *testing.T, nodes int) *cluster {
	rig.NeedsRoot(t, "mount a small disk")
	c := prepare(t, nodes)
	rig.SmallDisk(t, c.last(), roomy)
	return c.bootstrap()
}

func TestFindingDiskFullIsEnlarged(t *testing.T) {
	c := onSmallDisk(t, 1)
	c.resize(c.last(), cramped)
	c.expect(advice{"disk_full", "Enlarge the disks, remove"}, advice{"no_write_quorum", "Resolve the other findings"})
	c.resize(c.last(), roomy)
	c.resolved()
}

func TestFindingDiskFullIsReplaced(t *testing.T) {
	aloneAndThree(t, func(t *testing.T, nodes int) {
		c := onSmallDisk(t, nodes)
		full := c.last()
		c.resize(full, cramped)
		c.expect(advice{"disk_full", "until as many nodes have room as a key has replicas"})
		for _, c.asked = range c.add(4 - nodes) {
			c.ready(c.asked)
		}
		c.knownTo(full)
		c.run("kai drain", "NODE", c.id(full))
		c.stop(full)
		c.resolved()
	})
}

func TestFindingDiskLow(t *testing.T) {
	c := onSmallDisk(t, 1)
	c.resize(c.last(), 3072)
	hog, err := os.Create(filepath.Join(c.last().Data, "hog"))
	c.Check(err)
	c.Check(syscall.Fallocate(int(hog.Fd()), 0, 0, 2600<<20))
	c.Check(hog.Close())
	c.expect(advice{"disk_low", "A full node refuses writes"})
	c.resize(c.last(), 4096)
	c.resolved()
}

// failDisk restarts a node. Once the returned function has been called, its writes to the disk fail.
func (c *cluster) failDisk(n *rig.Node) (begin func()) {
	var begun atomic.Bool
	c.stop(n)
	n.StartIntercepted(c.T, func(call rig.DiskCall) syscall.Errno {
		// Release 0.1.0 does not survive failed writes to its table, so only its log fails.
		if begun.Load() && (n.Bin == "" || strings.HasPrefix(call.File, "log/")) {
			return syscall.EIO
		}
		return 0
	}, "fsync", "fdatasync", "io_submit", "pwrite64")
	c.ready(n)
	return func() {
		begun.Store(true)
		_ = try(n, rig.Command{Verb: "set", Key: "probe", Value: "1"}, "STORED") // it meets the fault
	}
}

// hang delays the syncs of a node until release. The interceptor cannot do that, because it would hold other calls too.
func (c *cluster) hang(n *rig.Node) (release func()) {
	const calls = "fsync,fdatasync,io_submit,io_getevents"
	// A held call can keep its processor, and blocks a garbage collection. The whole node would stall then.
	c.restart([]*rig.Node{n}, "GOMAXPROCS=8", "GOGC=off", "GOMEMLIMIT=2GiB")
	strace := exec.Command(rig.NeedsTool(c.T, "strace", "strace"), "-f", "-qq", "-o", os.DevNull, "-e", "trace="+calls,
		"-e", "inject="+calls+":delay_enter=600s", "-p", fmt.Sprint(c.pid(n)))
	strace.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	c.Check(strace.Start())
	release = sync.OnceFunc(func() {
		_ = strace.Process.Signal(syscall.SIGTERM) // it detaches
		_ = strace.Wait()                          // it ends by that signal
	})
	c.T.Cleanup(release)
	c.await("a write meets the fault", func() error {
		_ = try(n, rig.Command{Verb: "set", Key: "probe", Value: "1"}, "STORED") // it may time out
		if _, why := n.Readyz(); !strings.Contains(why, "has not responded") {
			return errors.New(why)
		}
		return nil
	})
	return release
}

func TestFindingDiskFailed(t *testing.T) {
	aloneAndThree(t, func(t *testing.T, nodes int) {
		c := start(t, nodes)
		c.failDisk(c.last())()
		c.expect(advice{"disk_failed", "Repair the disk and restart the node"})
		_ = c.last().Stop() // its exit code reports the disk
		c.launch(c.last())
		c.resolved()
	})
}

func TestFindingDiskHangs(t *testing.T) {
	aloneAndThree(t, func(t *testing.T, nodes int) {
		c := start(t, nodes)
		release := c.hang(c.last())
		c.expect(advice{"disk_hangs", "Check the volume and the kernel log"})
		release()
		c.resolved()
	})
}

func TestFindingOnlyDiskIsReplaced(t *testing.T) {
	c := start(t, 1)
	n, old := c.asked, c.asked.Data
	c.failDisk(n)()
	c.expect(advice{"disk_failed", "replace the node but keep its data directory"})
	n.Kill()
	c.run("kai export", "DIR", old, "FILE", "all.jsonl")
	n.Data = filepath.Join(c.Dir, "new")
	c.up(n)
	c.run("kai import", "FILE", "all.jsonl")
	c.resolved()
}

// The bucket has keys that were deleted or changed since, and the new node waits for its old cluster.
func TestFindingOnlyDiskIsReplacedWithBucket(t *testing.T) {
	c := start(t, 1, withBucket)
	n, old := c.asked, c.asked.Data
	begin := c.failDisk(n)
	c.kai("kai backup create")
	c.write("key", 5, 20)
	c.delete("key-9")
	begin()
	c.expect(advice{"disk_failed", "replace the node but keep its data directory"})
	n.Kill()
	c.kai(c.printed("kai export", "DIR", old, "FILE", "all.jsonl") + " " + c.printed("--snapshot"))
	load := c.printed("kai import", "FILE", "all.jsonl")
	n.Data = filepath.Join(c.Dir, "new")
	c.launch(n)
	c.sealLost()
	c.ready(n)
	c.kai(load)
	c.resolved()
}

// damage flips a bit of a large value on a node's disk, and has the node notice that.
func (c *cluster) damage(n *rig.Node, key string) {
	c.T.Helper()
	names, err := filepath.Glob(filepath.Join(n.Data, "blobs", "*.blob"))
	c.Check(err)
	if !slices.ContainsFunc(names, func(name string) bool {
		content, err := os.ReadFile(name)
		c.Check(err)
		at := bytes.Index(content, []byte(c.data[key][:100]))
		if at >= 0 {
			c.Check(rig.Overwrite(name, at, []byte{content[at] ^ 1}))
		}
		return at >= 0
	}) {
		c.T.Fatalf("node %s has no blob with %s", n.Name, key)
	}
	c.await("the node notices the damage", func() error {
		_, _ = n.ReadBack([]string{key}) // it may fail
		if damaged, err := n.Metric("kai_replica_damaged_partitions"); err != nil || damaged == 0 {
			return fmt.Errorf("no partition is damaged: %v", err)
		}
		return nil
	})
}

// The export is older than some writes that the damage has spared.
func TestFindingRecordsLostWithExport(t *testing.T) {
	c := start(t, 1, "KAI_CACHE_BYTES=0")
	c.write("large", 1, 9000)
	c.kai("kai export all.jsonl")
	c.write("key", 20, 20)
	c.restart(c.Nodes)
	c.damage(c.asked, "large-0")
	c.expect(advice{"records_lost", "if you have an export"}, advice{"records_lost", "which accepts the loss"})
	c.run("kai recover")
	c.kai(strings.TrimSuffix(c.printed("kai import"), " FILE") + " all.jsonl")
	c.resolved()
}

func damagedWithoutPeer(t *testing.T) *cluster {
	c := start(t, 3, "KAI_CACHE_BYTES=0", "KAI_REPLACE_AFTER=3s")
	c.last().Kill()
	c.write("large", 1, 9000)
	c.restart(c.Nodes[:1])
	c.damage(c.asked, "large-0")
	return c
}

func TestFindingDamageIsRepaired(t *testing.T) {
	c := damagedWithoutPeer(t)
	c.expect(advice{"partitions_damaged", "They are repaired from their other replicas"})
	c.launch(c.last())
	c.resolved()
}

func TestFindingDamageWithoutPeer(t *testing.T) {
	c := damagedWithoutPeer(t)
	c.expect(advice{"partitions_damaged", "If one is gone for good"})
	c.confirmRecovery()
	c.add(1)
	c.resolved()
}
