package backup

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// A path leads to another directory whenever a mount comes or goes. This file binds a handle to the directory that it
// has opened. Otherwise a write could succeed below the mount point, and a read there would report objects as missing.
// The handle holds no descriptor, which would prevent an unmount.

var errReplaced = errors.New("is no longer the directory that was opened; check its mount, and try again")

// Replaced reports whether a request has found another directory at the path of a directory bucket. Only a new handle
// can use that directory.
func (b *Bucket) Replaced() bool {
	var d dirBucket
	return b.As(&d) && d.replaced.Load()
}

// statRoot looks inside the directory, because a stat of the mount point itself does not trigger an automount.
func statRoot(dir string) (fs.FileInfo, error) { return os.Stat(dir + "/.") }

// checkRoot fails unless the bucket's path leads to the directory that was opened.
func (d dirBucket) checkRoot() error {
	now, err := statRoot(d.root)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%w: %s", errNoBucket, err.Error()) // not wrapped: it must not look like a missing object
	case err != nil:
		return err
	case os.SameFile(d.opened, now) || d.remounted(now):
		return nil
	}
	d.replaced.Store(true)
	return fmt.Errorf("%s %w", d.root, errReplaced)
}

// remounted recognizes a share that was mounted again, which keeps its inode numbers but not its device number. The
// roots of unrelated file systems can have the same inode number too, so the directory must also have registrations.
func (d dirBucket) remounted(now fs.FileInfo) bool {
	if now.Sys().(*syscall.Stat_t).Ino != d.opened.Sys().(*syscall.Stat_t).Ino {
		return false
	}
	_, err := os.Stat(filepath.Join(d.root, clustersDir))
	return err == nil
}

// inRoot runs a request, whose result counts only if the directory was in place before and after it.
func (d dirBucket) inRoot(request func() error) error {
	if err := d.checkRoot(); err != nil {
		return err
	}
	err := request()
	return cmp.Or(d.checkRoot(), err)
}

// absent returns err, unless it says that a file does not exist while the directory is not in place. A listing needs
// this at each step, because it can outlast the absence of a mount.
func (d dirBucket) absent(err error) error {
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return cmp.Or(d.checkRoot(), err)
}
