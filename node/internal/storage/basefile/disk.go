package basefile

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"kai/node/durable"
	"kai/node/internal/storage/sliced"
)

// Disk is a flat directory of files that are written once.
type Disk interface {
	// Prepare makes the directory exist durably. It precedes the first Write of a process.
	Prepare() error
	// Write creates a file. Its content and name are durable on return.
	Write(name string, data []byte) error
	// ReadAt fills b.
	ReadAt(name string, b []byte, off int64) error
	// Map returns the bytes of a file from off to size. They may fault, and are valid until unmap is called.
	Map(name string, off, size int64) (data []byte, unmap func(), err error)
	// Remove deletes a file. After a crash it may be back.
	Remove(name string) error
	// List names all files.
	List() ([]string, error)
}

// Path is a Disk in the file system. No file stays open, so the limit on descriptors does not bound their number.
type Path string

func (d Path) of(name string) string { return filepath.Join(string(d), name) }

// Write implements Disk.
func (d Path) Write(name string, data []byte) error {
	return durable.Create(d.of(name), 0o600, func(f *os.File) error {
		_, err := sliced.NewWriter(f).WriteAt(data, 0)
		return err
	})
}

// Prepare implements Disk.
func (d Path) Prepare() error {
	if err := os.Mkdir(string(d), 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return durable.SyncDir(filepath.Dir(string(d)))
}

// open avoids package os, whose attempt to register the file with the poller costs more than a cached read.
func (d Path) open(name string) (int, error) {
	for {
		fd, err := unix.Open(d.of(name), unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if !errors.Is(err, unix.EINTR) {
			return fd, os.NewSyscallError("open", err)
		}
	}
}

// ReadAt implements Disk.
func (d Path) ReadAt(name string, b []byte, off int64) error {
	fd, err := d.open(name)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(fd) }()
	if len(b) <= 2*blockBytes {
		noReadAhead(fd)
	}
	for len(b) > 0 {
		n, err := unix.Pread(fd, b, off)
		switch {
		case errors.Is(err, unix.EINTR):
		case err != nil:
			return os.NewSyscallError("pread", err)
		case n == 0:
			return io.ErrUnexpectedEOF
		default:
			b, off = b[n:], off+int64(n)
		}
	}
	return nil
}

// Map implements Disk.
func (d Path) Map(name string, off, size int64) ([]byte, func(), error) {
	fd, err := d.open(name)
	if err != nil {
		return nil, nil, err
	}
	defer func() { _ = unix.Close(fd) }()
	start := off &^ int64(os.Getpagesize()-1)
	pages, err := unix.Mmap(fd, start, int(size-start), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return nil, nil, os.NewSyscallError("mmap", err)
	}
	_ = unix.Madvise(pages, unix.MADV_RANDOM) // a fault must not read the data blocks around the index
	_ = unix.Madvise(pages, unix.MADV_WILLNEED)
	return pages[off-start:], func() { _ = unix.Munmap(pages) }, nil
}

// Remove implements Disk.
func (d Path) Remove(name string) error { return os.Remove(d.of(name)) }

// List implements Disk.
func (d Path) List() (names []string, err error) {
	entries, err := os.ReadDir(string(d))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names, err
}
