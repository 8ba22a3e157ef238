//go:build linux

package refusals

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"kai/node/internal/test/rig"
)

// addBallast stores that many incompressible values of 512 KiB.
func (s *scene) addBallast(count int) {
	s.T.Helper()
	for i := range count {
		value := make([]byte, 512<<10)
		_, _ = rand.Read(value) // never fails
		s.put(fmt.Sprint("ballast", i), string(value))
	}
}

// loseAndSeal takes a snapshot of a single node, loses its disk, and lets the next cluster start from the snapshot.
func (s *scene) loseAndSeal() {
	s.T.Helper()
	s.run("kai backup create --name last")
	s.node.Kill()
	s.moveAside()
	s.run("kai backup seal --lost last --confirm e2e --wait 0s")
}

// sealed returns a single node without a disk, whose start loads a snapshot of 4 MiB.
func sealed(t *testing.T) *scene {
	s := serving(t, 1, bucketIn(t.TempDir())...)
	s.addBallast(8)
	s.loseAndSeal()
	return s
}

// reserve returns how many MiB a node keeps free, which it reports when it cannot start on a tiny disk.
func reserve(t *testing.T) int {
	t.Helper()
	rig.NeedsRoot(t, "mount a small disk")
	s := prepare(t, 1)
	rig.SmallDisk(t, s.node, 1)
	mib, err := strconv.Atoi(find(t, s.refuses(1, says("a log segment needs")), `more than (\d+) MiB free`))
	s.Check(err)
	return mib
}

// leaveFree resizes the small disk of n, so that it has that many MiB free.
func (s *scene) leaveFree(n *rig.Node, mib int) {
	s.T.Helper()
	var fs syscall.Statfs_t
	s.Check(syscall.Statfs(n.Data, &fs))
	size := (fs.Blocks-fs.Bfree)*uint64(fs.Bsize) + uint64(mib)<<20
	s.Check(syscall.Mount("", n.Data, "", syscall.MS_REMOUNT, fmt.Sprint("size=", size)))
}

// ample is the size in MiB of a small disk that is large enough for every test.
const ample = 2048

func TestStartDuringALoadWithoutTheBucket(t *testing.T) {
	s := sealed(t)
	s.waits(says("is loading snapshot"), slowLoad)
	s.node.Kill()
	s.waits(says("no bucket is configured; set KAI_BACKUP_URL"), withoutBucket...)
	s.node.Kill()
	s.startsIntact()
}

func TestStartOnADiskThatFailsDuringTheLoad(t *testing.T) {
	s := sealed(t)
	var broken atomic.Bool
	env := s.node.Env
	s.set("KAI_BACKUP_DOWNLOAD_RATE=512KiB")
	s.node.StartIntercepted(t, func(call rig.DiskCall) syscall.Errno {
		if broken.Load() && call.File != "" {
			return syscall.EIO
		}
		return 0
	}, "fsync", "fdatasync", "io_submit", "pwrite64")
	s.awaitReason(says("is loading snapshot"))
	broken.Store(true)
	s.exits(1, says("repair the disk, then start the node again"), 0)
	s.node.Env = env
	s.startsIntact()
}

func TestStartOnADiskThatFillsDuringTheLoad(t *testing.T) {
	kept := reserve(t)
	s := sealed(t)
	rig.SmallDisk(t, s.node, ample)
	s.waits(says("is loading snapshot"), "KAI_BACKUP_DOWNLOAD_RATE=512KiB")
	s.leaveFree(s.node, kept/2)
	s.awaitReason(says("free space or use a larger disk"))
	s.leaveFree(s.node, ample)
	s.intact()
}

func TestStartWithoutTheSealedSnapshot(t *testing.T) {
	dir := t.TempDir()
	s := serving(t, 1, bucketIn(dir)...)
	s.run("kai backup create --name earlier")
	s.loseAndSeal()
	manifests, err := filepath.Glob(filepath.Join(dir, "snapshots", "*last*", "MANIFEST*"))
	if len(manifests) != 1 {
		t.Fatalf("the snapshot has the manifests %v: %v", manifests, err)
	}
	s.Check(os.Truncate(manifests[0], 10))
	reason := s.waits(says("to use another snapshot, stop all nodes", "start nodes with empty disks"))
	s.node.Kill()
	command := find(t, reason, `(kai backup seal --lost SNAPSHOT --confirm \w+)`)
	s.run(strings.Replace(command, "SNAPSHOT", "earlier", 1) + " --wait 0s")
	s.moveAside()
	s.startsIntact()
}

func TestStartOnADiskTooSmallForTheSnapshot(t *testing.T) {
	kept := reserve(t)
	s := sealed(t)
	rig.SmallDisk(t, s.node, kept)
	s.waits(says("enlarge the disks", "does not fit on the disks of so few nodes; enlarge"))
	s.leaveFree(s.node, ample)
	s.intact()
}

// One old node is no quorum, so it would resume from the bucket like an empty one.
func TestStartOfOneHibernatedNodeWithoutRoom(t *testing.T) {
	kept := reserve(t)
	s := serving(t, 3, bucketIn(t.TempDir(), "KAI_HIBERNATE=true")...)
	for _, s.node = range s.Nodes {
		s.stop()
	}
	disk := s.moveAside()
	rig.SmallDisk(t, s.node, ample)
	s.Check(rig.CopyTree(disk, s.node.Data))
	s.leaveFree(s.node, kept-1)
	s.logs(says("has no room to load the snapshot beside its old data", "start the other old nodes"), replaceSoon)
	cramped := s.node
	s.node = s.Nodes[0]
	s.MustStart(s.Nodes[:2]...)
	s.intact()
	s.Check(cramped.AwaitReady(rig.Slow))
}
