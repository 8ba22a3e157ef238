package basefile

import "golang.org/x/sys/unix"

// noReadAhead is for a lookup. The kernel takes a read beside a cached page for part of a scan, and would read ahead.
func noReadAhead(fd int) { _ = unix.Fadvise(fd, 0, 0, unix.FADV_RANDOM) }
