//go:build linux && (amd64 || arm64)

package disk

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"kai/node/internal/test/rig"
)

// resourceFault takes something away from the node at the first call of a phase. The kernel produces the errors.
type resourceFault struct {
	t *testing.T
	// exhaust gets a thread of the node. It returns nil only if the shortage is in effect.
	exhaust func(thread int) error
	restore func()
	tried   bool
}

func (f *resourceFault) strike(call rig.DiskCall) (syscall.Errno, bool) {
	if f.tried {
		return 0, false
	}
	f.tried = true
	err := f.exhaust(call.Thread)
	if err != nil {
		f.t.Errorf("cannot exhaust the resource: %v", err)
	}
	return 0, err == nil
}

func (f *resourceFault) repair() { f.restore() }

// diskResources prepare a trial's file system. With a little left, an activity fails halfway.
var diskResources = map[string]func(*phaseTrial) *resourceFault{
	"no-blocks":      func(tr *phaseTrial) *resourceFault { return tr.limitTmpfs("nr_blocks", 0) },
	"few-blocks":     func(tr *phaseTrial) *resourceFault { return tr.limitTmpfs("nr_blocks", 400) },
	"no-inodes":      func(tr *phaseTrial) *resourceFault { return tr.limitTmpfs("nr_inodes", 0) },
	"few-inodes":     func(tr *phaseTrial) *resourceFault { return tr.limitTmpfs("nr_inodes", 2) },
	"no-descriptors": func(tr *phaseTrial) *resourceFault { return tr.limitProcess(unix.RLIMIT_NOFILE, 3) },
	"file-size":      func(tr *phaseTrial) *resourceFault { return tr.limitProcess(unix.RLIMIT_FSIZE, 128<<10) },
	"read-only":      func(tr *phaseTrial) *resourceFault { return tr.breakExt4(abortExt4) },
	"power-cut":      func(tr *phaseTrial) *resourceFault { return tr.breakExt4(rig.ShutDownExt4) },
}

// limitTmpfs shrinks a tmpfs to the blocks or inodes that are in use, and spare more.
func (tr *phaseTrial) limitTmpfs(option string, spare uint64) *resourceFault {
	rig.NeedsRoot(tr.T, "mount a small disk")
	rig.SmallDisk(tr.T, tr.victim, 2048)
	dir := tr.victim.Data
	resize := func(count uint64) error {
		return unix.Mount("", dir, "", unix.MS_REMOUNT, fmt.Sprintf("%s=%d", option, count))
	}
	exhaust := func(int) error {
		err := error(unix.EINVAL)
		// The kernel refuses a limit below what is in use, which other threads of the node may have raised meanwhile.
		for try := 0; try < 1000 && errors.Is(err, unix.EINVAL); try++ {
			var fs unix.Statfs_t
			if err := unix.Statfs(dir, &fs); err != nil {
				return err
			}
			used := fs.Blocks - fs.Bfree
			if option == "nr_inodes" {
				used = fs.Files - fs.Ffree
			}
			err = resize(max(used+spare, 1)) // 0 means no limit
		}
		return err
	}
	return &resourceFault{t: tr.T, exhaust: exhaust, restore: func() { tr.must(resize(1 << 19)) }}
}

// limitProcess lowers a soft limit of the node.
func (tr *phaseTrial) limitProcess(resource int, limit uint64) *resourceFault {
	var before unix.Rlimit
	exhaust := func(thread int) error {
		if err := unix.Prlimit(thread, resource, nil, &before); err != nil {
			return err
		}
		return unix.Prlimit(thread, resource, &unix.Rlimit{Cur: limit, Max: before.Max}, nil)
	}
	restore := func() {
		if pid, running := tr.victim.Running(); running {
			_ = unix.Prlimit(pid, resource, &before, nil) // the node may be ending
		}
	}
	return &resourceFault{t: tr.T, exhaust: exhaust, restore: restore}
}

// breakExt4 puts the data directory on an ext4 of its own, which fails as a whole. The repair mounts it again, without
// what was not yet durable.
func (tr *phaseTrial) breakExt4(fail func(dir string) error) *resourceFault {
	rig.NeedsRoot(tr.T, "mount a small disk")
	dir, device := tr.victim.Data, filepath.Join(tr.Dir, "ext4")
	mkfs := rig.NeedsTool(tr.T, "mkfs.ext4", "e2fsprogs")
	tr.must(os.MkdirAll(dir, 0o750))
	tr.must(rig.RunQuietly(mkfs, "-q", "-N", "1024", "-J", "size=8", "-E", "lazy_journal_init=1", device, "2G"))
	mount := func() error { return rig.RunQuietly("mount", "-o", "loop,noinit_itable", device, dir) }
	if err := mount(); err != nil {
		tr.T.Skipf("SKIPPED: this machine mounts no loop device: %v", err)
	}
	unmount := func() {
		tr.victim.Kill()
		rig.Eventually(tr.T, rig.Slow, "the disk is unmounted", func() error { return unix.Unmount(dir, 0) })
	}
	tr.T.Cleanup(unmount)
	tr.restored = func() { tr.must(rig.RunQuietly("sync", "--file-system", dir)) }
	exhaust := func(int) error {
		if err := fail(dir); err != nil {
			return err
		}
		if os.Mkdir(filepath.Join(dir, "writable"), 0o750) == nil {
			return errors.New("the file system still takes writes")
		}
		return nil
	}
	return &resourceFault{t: tr.T, exhaust: exhaust, restore: func() {
		unmount()
		// A mount namespace that another process has made meanwhile keeps the broken file system alive, and mounting
		// the same file would return to it.
		tr.must(rig.RunQuietly("cp", "--sparse=always", device, device+".copy"))
		tr.must(os.Rename(device+".copy", device))
		tr.must(mount())
	}}
}

// abortExt4 does what ext4 does after an error. An ordinary remount is refused while files are open for writing.
func abortExt4(dir string) error { return unix.Mount("", dir, "", unix.MS_REMOUNT, "abort") }

func (tr *phaseTrial) exhaust(resource string) {
	if !tr.play(diskResources[resource](tr), false) {
		tr.T.Fatal("the resource was never exhausted")
	}
}

// TestDiskSweepResources exhausts each resource of a file system in each phase.
func TestDiskSweepResources(t *testing.T) { sweepResources(t, 1) }

func TestDiskSweepOnThreeResources(t *testing.T) { sweepResources(t, 3) }

func sweepResources(t *testing.T, nodes int) {
	s := newDiskSweep(t, nodes)
	eachPhase(t, func(t *testing.T, phase *diskPhase) {
		var trials sync.WaitGroup
		for resource := range diskResources {
			trials.Go(func() {
				s.run(t, resource, func(tr *diskTrial) { newPhaseTrial(tr, phase).exhaust(resource) })
			})
		}
		trials.Wait()
	})
}
