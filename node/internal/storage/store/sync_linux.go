package store

import (
	"os"

	"golang.org/x/sys/unix"
)

// fdatasync syncs content, and the length if that has grown: there is no more that a segment needs.
func fdatasync(f *os.File) error {
	for {
		err := unix.Fdatasync(int(f.Fd()))
		if err == nil {
			return nil
		}
		if err != unix.EINTR {
			return &os.PathError{Op: "fdatasync", Path: f.Name(), Err: err}
		}
	}
}

// willNeed starts to read a range of f into the page cache. It is only advice, and f may have been closed.
func willNeed(f *os.File, off, length int64) {
	if conn, err := f.SyscallConn(); err == nil {
		_ = conn.Control(func(fd uintptr) { _ = unix.Fadvise(int(fd), off, length, unix.FADV_WILLNEED) })
	}
}

// readCached fills p from the page cache, and reports whether it has. f may have been closed.
func readCached(f *os.File, p []byte, off int64) bool {
	n := 0
	if conn, err := f.SyscallConn(); err == nil {
		_ = conn.Control(func(fd uintptr) { n, _ = unix.Preadv2(int(fd), [][]byte{p}, off, unix.RWF_NOWAIT) })
	}
	return n == len(p)
}

// forRandomReads has the kernel read no more of f than is asked for, and keep no time of access, for which a read might
// wait for the journal. Both are only advice.
func forRandomReads(f *os.File) {
	_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_RANDOM)
	_, _ = unix.FcntlInt(f.Fd(), unix.F_SETFL, unix.O_NOATIME)
}

// unit is the length of the blocks that st counts. Bsize is the best length of a transfer, which is more
// where a directory of another machine is mounted (FUSE): 1 MiB for one of macOS in Docker.
func unit(st *unix.Statfs_t) uint64 { return uint64(st.Frsize) }
