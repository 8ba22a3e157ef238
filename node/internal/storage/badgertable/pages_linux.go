package badgertable

import (
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// openRandom opens a file for reads without read-ahead.
func openRandom(name string) (*os.File, error) {
	f, err := os.Open(name)
	if err == nil {
		_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_RANDOM) // else reads are only slower
	}
	return f, err
}

// touchPages loads mapped pages and marks them as recently used. It cannot fault. From Linux 5.14 it also waits for
// them, in a system call: unlike a page fault, that holds up neither a Go processor nor the garbage collector.
func touchPages(pages []byte) {
	for part := range slices.Chunk(pages, 128<<10) { // the kernel may limit a request to the read-ahead window
		_ = unix.Madvise(part, unix.MADV_WILLNEED)
		_ = unix.Madvise(part, unix.MADV_POPULATE_READ)
	}
}

// lockPages reports whether it could lock mapped pages in memory, until they are unmapped.
func lockPages(pages []byte) bool { return unix.Mlock(pages) == nil }
