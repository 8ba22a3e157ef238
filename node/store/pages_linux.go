package store

import (
	"slices"

	"golang.org/x/sys/unix"
)

// loadPages reads mapped pages with one disk request. From Linux 5.14 it also waits for them, in a system call: unlike
// a page fault, that holds up neither a Go processor nor the garbage collector.
func loadPages(pages []byte) {
	_ = unix.Madvise(pages, unix.MADV_WILLNEED)
	_ = unix.Madvise(pages, unix.MADV_POPULATE_READ)
}

// touchPages loads mapped pages and marks them as recently used. It cannot fault.
func touchPages(pages []byte) {
	for part := range slices.Chunk(pages, 128<<10) { // the kernel may limit a request to the read-ahead window
		loadPages(part)
	}
}

// lockPages reports whether it could lock mapped pages in memory, until they are unmapped.
func lockPages(pages []byte) bool { return unix.Mlock(pages) == nil }
