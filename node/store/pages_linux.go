package store

import "golang.org/x/sys/unix"

// loadPages reads mapped pages with one disk request. From Linux 5.14 it also waits for them, in a system call: unlike
// a page fault, that holds up neither a Go processor nor the garbage collector.
func loadPages(pages []byte) {
	_ = unix.Madvise(pages, unix.MADV_WILLNEED)
	_ = unix.Madvise(pages, unix.MADV_POPULATE_READ)
}
