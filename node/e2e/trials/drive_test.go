//go:build linux && (amd64 || arm64)

package trials

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"

	"golang.org/x/sys/unix"

	"kai/node/internal/test/rig"
)

// drive is an ext4 on a device with a volatile write cache.
//
// The device is a file in a second ext4, whose page cache is the write cache: a block reaches the medium when the first
// file system asks for a flush. With a single loop device, a direct write would survive a power cut without one.
type drive struct{ root string }

func (d drive) medium() string { return d.root + ".medium" }
func (d drive) cache() string  { return d.root + ".cache" }
func (d drive) device() string { return filepath.Join(d.cache(), "device") }

func (d drive) create() error {
	if err := errors.Join(formatImage(d.medium(), 2*roomyDisk), mountImage(d.medium(), d.cache())); err != nil {
		return err
	}
	return errors.Join(formatImage(d.device(), roomyDisk), mountImage(d.device(), d.root), syncFileSystem(d.cache()))
}

func formatImage(image string, size int64) error {
	return rig.RunQuietly("mkfs.ext4", "-q", "-N", "16384", "-J", "size=16", "-E", "lazy_journal_init=1", image,
		fmt.Sprint(size>>20, "M"))
}

// mountImage postpones the journal's periodic commits, whose flushes would hide a missing sync.
func mountImage(image, at string) error {
	return errors.Join(os.MkdirAll(at, 0o700),
		rig.RunQuietly("mount", "-o", "loop,noinit_itable,commit=600", image, at))
}

func syncFileSystem(dir string) error { return rig.RunQuietly("sync", "--file-system", dir) }

// cycle discards all that has not reached the medium, and mounts the drive again. No process may be using it.
func (d drive) cycle() error {
	for _, dir := range []string{d.cache(), d.root} {
		if err := shutDownImage(dir); err != nil {
			return err
		}
	}
	for _, dir := range []string{d.root, d.cache()} {
		var err error
		if !rig.Within(rig.Slow, func() bool { err = unix.Unmount(dir, 0); return err == nil }) {
			return fmt.Errorf("unmount %s: %w", dir, err)
		}
	}
	// While the old file system lingers, mount would reuse it with its loop device.
	if !rig.Within(rig.Slow, d.detached) {
		return fmt.Errorf("%s keeps its loop device", d.medium())
	}
	return errors.Join(mountImage(d.medium(), d.cache()), mountImage(d.device(), d.root))
}

func (d drive) detached() bool {
	devices, err := exec.Command("losetup", "--associated", d.medium()).Output()
	return err == nil && len(devices) == 0
}

// shutDownImage refuses a directory without a mounted image, where it would stop the machine's own file system.
func shutDownImage(dir string) error {
	const loopMajor = 7
	var own, parent unix.Stat_t
	if err := errors.Join(unix.Stat(dir, &own), unix.Stat(filepath.Dir(dir), &parent)); err != nil {
		return err
	}
	if own.Dev == parent.Dev || unix.Major(own.Dev) != loopMajor {
		return fmt.Errorf("no image is mounted at %s", dir)
	}
	return rig.ShutDownExt4(dir)
}

// commitJournal makes the names of all files durable, as the sync of any other program would.
func (d drive) commitJournal() error {
	f, err := os.CreateTemp(d.root, "other")
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// writeBackSome sends a random half of each file's unsynced pages to the device, as the kernel may at any time.
func (d drive) writeBackSome(t *turn) error {
	const page, pieces = 4096, 1024
	return filepath.WalkDir(d.root, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		size := fileSize(path)
		step := page * (1 + size/page/pieces)
		for at := int64(0); at < size && err == nil; at += step {
			if t.chance(.5) {
				err = unix.SyncFileRange(int(f.Fd()), at, step, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT)
			}
		}
		return errors.Join(err, f.Close())
	})
}
