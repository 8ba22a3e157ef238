package backup

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
)

// A path leads to another directory whenever a mount comes or goes. This file binds a handle to the directory that it
// has opened. Otherwise a write could succeed below the mount point, and a read there would report objects as missing.
// The handle holds no descriptor, which would prevent an unmount.

var errReplaced = errors.New("is no longer the directory that was opened; check its mount, and try again")

// Replaced reports whether the path of a directory bucket now leads to another directory, which only a new handle can
// use. A share that was mounted again may count as another.
func (b *Bucket) Replaced() bool {
	var d dirBucket
	return b.As(&d) && errors.Is(d.checkRoot(), errReplaced)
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
	case !os.SameFile(d.opened, now):
		return fmt.Errorf("%s %w", d.root, errReplaced)
	}
	return nil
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
