//go:build !linux

package store

import (
	"os"

	"golang.org/x/sys/unix"
)

func fdatasync(f *os.File) error { return f.Sync() }

func willNeed(*os.File, int64, int64) {}

func unit(st *unix.Statfs_t) uint64 { return uint64(st.Bsize) }

func readCached(*os.File, []byte, int64) bool { return false }

func forRandomReads(*os.File) {}
