package store

import (
	"os"

	"golang.org/x/sys/unix"
)

// punchHole frees the blocks within a range of f, which then reads as zeros. Not all file systems support it.
func punchHole(f *os.File, offset, length int64) {
	_ = unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, offset, length)
}
