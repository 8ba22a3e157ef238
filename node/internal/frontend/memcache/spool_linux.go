package memcache

import "golang.org/x/sys/unix"

// punchHole frees the disk space of a range. If the file system cannot do so, closing the file frees it later.
func punchHole(file spoolFile, offset, length int64) {
	if raw, err := file.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			_ = unix.Fallocate(int(fd), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, offset, length)
		})
	}
}
