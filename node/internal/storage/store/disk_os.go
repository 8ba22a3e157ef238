package store

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"kai/node/durable"
	"kai/node/internal/base/rawio"
	"kai/node/internal/storage/medium"
	"kai/node/internal/storage/sliced"
)

// OSDisk is a Disk in a directory of the file system.
type OSDisk struct {
	dir    string
	lock   *os.File
	direct direct
}

// OpenDisk takes the data directory dir for this process and opens the log directory in it,
// creating both. The error wraps ErrInUse when another process has it.
func OpenDisk(dir string) (*OSDisk, error) {
	d := &OSDisk{dir: filepath.Join(dir, "log")}
	if err := durable.MkdirAll(d.dir, 0o700); err != nil {
		return nil, fmt.Errorf("store: create data directory: %w", err)
	}
	lock, err := os.OpenFile(filepath.Join(dir, "LOCK"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("store: lock data directory: %w", err)
	}
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		holder, _ := os.ReadFile(lock.Name())
		lock.Close()
		if !errors.Is(err, unix.EWOULDBLOCK) {
			return nil, fmt.Errorf("store: lock data directory %s: %w", dir, err)
		}
		return nil, fmt.Errorf("%w: %s is held by process %s; stop it, or use another KAI_DATA_DIR",
			ErrInUse, dir, strings.TrimSpace(string(holder)))
	}
	// The process number is for people; the lock itself ends with the process, however it ends.
	if err := lock.Truncate(0); err == nil {
		fmt.Fprintln(lock, os.Getpid())
	}
	d.lock = lock
	d.direct.probe(d.dir)
	_ = durable.SyncDir(filepath.Dir(dir)) // for a directory just made; its parent may not be ours to open
	return d, durable.SyncDir(dir)
}

// Close gives the data directory free.
func (d *OSDisk) Close() error { return d.lock.Close() }

// Create implements Disk. It writes zeros rather than reserving space: a sync after overwriting
// written blocks costs a third of one that turns reserved blocks into written ones (DESIGN.md).
func (d *OSDisk) Create(name string, size int64) (File, error) {
	f, err := os.OpenFile(d.Path(name), os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	out, zeros := sliced.NewWriter(f), make([]byte, min(size, sliced.MinBytes))
	for at := int64(0); at < size && err == nil; at += int64(len(zeros)) {
		_, err = out.WriteAt(zeros[:min(int64(len(zeros)), size-at)], at)
	}
	if err == nil {
		err = f.Sync()
	}
	if err != nil {
		return nil, errors.Join(err, f.Close(), os.Remove(f.Name()))
	}
	return d.file(f, size), nil
}

// Open implements Disk.
func (d *OSDisk) Open(name string) (File, error) {
	f, err := os.OpenFile(d.Path(name), os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	st, err := f.Stat()
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return d.file(f, st.Size()), nil
}

func (d *OSDisk) file(f *os.File, size int64) *osFile {
	file := &osFile{File: f, fd: f.Fd(), size: size, disk: d, direct: d.direct.open(f.Name())}
	if file.direct != nil {
		file.directFd = file.direct.Fd()
	}
	return file
}

// SyncsAside implements Disk.
func (d *OSDisk) SyncsAside() bool { return !d.direct.off.Load() }

// List implements Disk.
func (d *OSDisk) List() ([]string, error) {
	entries, err := os.ReadDir(d.dir)
	names := make([]string, 0, len(entries))
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names, err
}

// Rename implements Disk.
func (d *OSDisk) Rename(from, to string) error {
	return durable.Rename(d.Path(from), d.Path(to))
}

// Remove implements Disk.
func (d *OSDisk) Remove(name string) error { return os.Remove(d.Path(name)) }

// Free implements Disk. The log may be on a disk of its own; then the table, on that of the data directory, may be the one that runs short.
func (d *OSDisk) Free() (uint64, error) {
	_, log, err := Space(d.dir)
	_, data, err2 := Space(filepath.Dir(d.dir))
	return min(log, data), errors.Join(err, err2)
}

// Space is the size in bytes of the file system that has dir, and how much of it can still be written.
func Space(dir string) (size, free uint64, err error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0, 0, &os.PathError{Op: "statfs", Path: dir, Err: err}
	}
	return st.Blocks * unit(&st), uint64(st.Bavail) * unit(&st), nil
}

// Path implements Disk.
func (d *OSDisk) Path(name string) string { return filepath.Join(d.dir, name) }

// osFile is a file of the file system.
type osFile struct {
	*os.File
	fd       uintptr
	size     int64 // when it was opened
	disk     *OSDisk
	direct   *os.File // the same, written past the page cache; nil if that cannot be
	directFd uintptr
}

// WillRead implements File.
func (f *osFile) WillRead(off, length int64) { willNeed(f.File, off, length) }

// ReadCached implements File.
func (f *osFile) ReadCached(p []byte, off int64) bool { return readCached(f.File, p, off) }

// WriteAt implements File. The writes of small batches are too short to tell Go's scheduler. The header of a segment is one of many, and
// written with KAI_DURABILITY=always, too, where nothing else may hold up the garbage collector while a file system is frozen.
func (f *osFile) WriteAt(p []byte, off int64) (n int, err error) {
	if off == 0 {
		n, err = f.File.WriteAt(p, off)
	} else {
		n, err = rawio.WriteAt(f.File, f.fd, p, off)
	}
	return f.padIfUnreadable(p, off, n, err)
}

// padIfUnreadable follows a buffered write of p. The kernel reads the sector in which a write ends, and fails the write
// if it cannot. The log has nothing after p, so the write is repeated with zeros up to the end of that sector.
func (f *osFile) padIfUnreadable(p []byte, off int64, n int, err error) (int, error) {
	if !medium.IsUnreadable(err) {
		return n, err
	}
	end := off + int64(len(p))
	r, readErr := medium.Read(f.Name(), end-1, 1)
	if readErr != nil || len(r.Unreadable) == 0 {
		return n, err
	}
	if _, err := f.File.WriteAt(slices.Concat(p, make([]byte, r.Unreadable[0].To-end)), off); err != nil {
		return n, err
	}
	return len(p), nil
}

// WriteSync implements File.
func (f *osFile) WriteSync(p []byte, off int64) error {
	err := f.disk.direct.write(f, p, off)
	if !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	n, err := f.File.WriteAt(p, off)
	if _, err := f.padIfUnreadable(p, off, n, err); err != nil {
		return err
	}
	return f.Sync()
}

func (f *osFile) Sync() error { return fdatasync(f.File) }

func (f *osFile) Size() (int64, error) {
	st, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return st.Size(), nil
}

func (f *osFile) Close() error {
	if f.direct == nil {
		return f.File.Close()
	}
	return errors.Join(f.direct.Close(), f.File.Close())
}
