package store

import (
	"testing"

	"golang.org/x/sys/unix"
)

// What a directory of a macOS host says of itself in a container.
func TestUnitOfSpace(t *testing.T) {
	if n := unit(&unix.Statfs_t{Bsize: 1 << 20, Frsize: 4096}); n != 4096 {
		t.Errorf("blocks of %d bytes", n)
	}
}

// FUSE ends a durable write without having synced it, if its end is not waited for in a system call.
func TestNothingAsideOnFUSE(t *testing.T) {
	if keepsWord(unix.FUSE_SUPER_MAGIC) {
		t.Error("its word is taken")
	}
}
