// Package memstore has a disk and a table in memory for the store, which can crash and fail. It does not import package
// store, whose own tests use it.
package memstore

import (
	"io"
	"io/fs"
	"maps"
	"math/bits"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"time"
)

// Disk is a store.Disk in memory that can crash, for tests and simulations. It never sleeps with its
// lock held: in a synctest bubble, time stands still while someone waits for a lock.
type Disk struct {
	mu      sync.Mutex
	files   map[string]*memFile
	removed map[string]*memFile // may be back after a crash
	dead    bool
	used    int64
	longest int // see LongestRead
	opts    DiskOptions
	faults  DiskFaults
}

// DiskOptions are the disk's nature.
type DiskOptions struct {
	// Capacity in bytes; 0: no limit.
	Capacity int64
	// SyncLatency is how long Sync takes; nil: no time. Called by many goroutines.
	SyncLatency func() time.Duration
}

// DiskFaults are errors that calls return from now on; nil: none.
type DiskFaults struct{ Write, Sync, Create, Read error }

// file is identical to store.File.
type file = interface {
	io.ReaderAt
	io.WriterAt
	WriteSync(p []byte, off int64) error
	Sync() error
	ReadCached(p []byte, off int64) bool
	WillRead(off, length int64)
	Size() (int64, error)
	Close() error
}

type memFile struct {
	disk    *Disk
	data    []byte
	durable []byte
	// dirty is the stretch of data written since the last Sync.
	from, to int
}

// NewDisk returns an empty disk.
func NewDisk(opts DiskOptions) *Disk {
	return &Disk{files: map[string]*memFile{}, removed: map[string]*memFile{}, opts: opts}
}

// SetFaults replaces the faults.
func (d *Disk) SetFaults(f DiskFaults) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.faults = f
}

// SetCapacity replaces the capacity.
func (d *Disk) SetCapacity(bytes int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.opts.Capacity = bytes
}

// Used returns the size of all files.
func (d *Disk) Used() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.used
}

// SetFree sets the capacity so that the disk has so many bytes free now.
func (d *Disk) SetFree(bytes int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.opts.Capacity = d.used + bytes
}

const sector = 512

// Crash ends d, whose calls fail from now on, and returns the disk that is found afterwards: what was
// synced, and, if rng is given, some of what was not: of each file either a torn beginning of it or
// any of its sectors; removed files may be back. Faults are not inherited.
func (d *Disk) Crash(rng *rand.Rand) *Disk {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.dead = true
	next := NewDisk(d.opts)
	for _, name := range slices.Sorted(maps.Keys(d.files)) {
		next.put(name, d.files[name].survive(rng))
	}
	for _, name := range slices.Sorted(maps.Keys(d.removed)) {
		if rng != nil && next.files[name] == nil && rng.IntN(2) == 0 {
			next.put(name, slices.Clone(d.removed[name].durable))
		}
	}
	return next
}

func (d *Disk) put(name string, data []byte) {
	d.used += int64(len(data))
	d.files[name] = &memFile{disk: d, data: data, durable: slices.Clone(data)}
}

// survive returns the content after a crash.
func (f *memFile) survive(rng *rand.Rand) []byte {
	after := slices.Clone(f.durable)
	if rng == nil || f.from >= f.to {
		return after
	}
	after = append(after, make([]byte, len(f.data)-len(after))...)
	if rng.IntN(2) == 0 {
		n := f.from + rng.IntN(f.to-f.from+1)
		copy(after[f.from:n], f.data[f.from:n])
		return after
	}
	for at := f.from - f.from%sector; at < f.to; at += sector {
		if end := min(at+sector, len(after)); rng.IntN(2) == 0 {
			copy(after[at:end], f.data[at:end])
		}
	}
	return after
}

// Corrupt applies change to the content of a file, as a fault of the medium would.
func (d *Disk) Corrupt(name string, change func(data []byte)) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	f := d.files[name]
	if f == nil {
		return notExist("corrupt", name)
	}
	change(f.data)
	copy(f.durable, f.data)
	return nil
}

// Clone returns an independent copy of the disk as it is, faults excepted.
func (d *Disk) Clone() *Disk {
	d.mu.Lock()
	defer d.mu.Unlock()
	next := NewDisk(d.opts)
	for name, f := range d.files {
		next.put(name, slices.Clone(f.data))
		next.files[name].durable = slices.Clone(f.durable)
	}
	return next
}

func notExist(op, name string) error {
	return &fs.PathError{Op: op, Path: name, Err: fs.ErrNotExist}
}

// check returns why a call must fail. The caller holds mu.
func (d *Disk) check(fault error) error {
	if d.dead {
		return errCrashed
	}
	return fault
}

// Create implements store.Disk.
func (d *Disk) Create(name string, size int64) (file, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.check(d.faults.Create); err != nil {
		return nil, err
	}
	if d.files[name] != nil {
		return nil, &fs.PathError{Op: "create", Path: name, Err: fs.ErrExist}
	}
	if d.opts.Capacity > 0 && d.used+size > d.opts.Capacity {
		return nil, &fs.PathError{Op: "create", Path: name, Err: syscall.ENOSPC}
	}
	d.put(name, make([]byte, size))
	delete(d.removed, name)
	return d.files[name], nil
}

// Open implements store.Disk.
func (d *Disk) Open(name string) (file, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.check(nil); err != nil {
		return nil, err
	}
	if d.files[name] == nil {
		return nil, notExist("open", name)
	}
	return d.files[name], nil
}

// List implements store.Disk.
func (d *Disk) List() ([]string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Sorted(maps.Keys(d.files)), d.check(nil)
}

// Rename implements store.Disk.
func (d *Disk) Rename(from, to string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.check(d.faults.Write); err != nil {
		return err
	}
	if d.files[from] == nil {
		return notExist("rename", from)
	}
	d.files[to] = d.files[from]
	delete(d.files, from)
	delete(d.removed, to)
	return nil
}

// Remove implements store.Disk.
func (d *Disk) Remove(name string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.check(d.faults.Write); err != nil {
		return err
	}
	f := d.files[name]
	if f == nil {
		return notExist("remove", name)
	}
	delete(d.files, name)
	d.removed[name] = f
	d.used -= int64(len(f.data))
	return nil
}

// Free implements store.Disk.
func (d *Disk) Free() (uint64, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.opts.Capacity == 0 {
		return 1 << 62, d.check(nil)
	}
	return uint64(max(0, d.opts.Capacity-d.used)), d.check(nil)
}

// WriteAt implements store.File.
func (f *memFile) WriteAt(b []byte, off int64) (int, error) {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	if err := f.disk.check(f.disk.faults.Write); err != nil {
		return 0, err
	}
	if more := off + int64(len(b)) - int64(len(f.data)); more > 0 {
		if f.disk.opts.Capacity > 0 && f.disk.used+more > f.disk.opts.Capacity {
			return 0, syscall.ENOSPC
		}
		f.data = append(f.data, make([]byte, more)...)
		f.disk.used += more
	}
	if f.from >= f.to {
		f.from, f.to = int(off), int(off)+len(b)
	}
	f.from, f.to = min(f.from, int(off)), max(f.to, int(off)+len(b))
	return copy(f.data[off:], b), nil
}

// ReadAt implements store.File.
func (f *memFile) ReadAt(b []byte, off int64) (int, error) {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	if err := f.disk.check(f.disk.faults.Read); err != nil {
		return 0, err
	}
	if off >= int64(len(f.data)) {
		return 0, io.EOF
	}
	n := copy(b, f.data[off:])
	f.disk.longest = max(f.disk.longest, n)
	if n < len(b) {
		return n, io.EOF
	}
	return n, nil
}

// Sync implements store.File. What was written when it began is durable when it ends; in between, no
// promise is made.
func (f *memFile) Sync() error {
	f.disk.mu.Lock()
	latency := f.disk.opts.SyncLatency
	f.disk.mu.Unlock()
	if latency != nil {
		time.Sleep(latency())
	}
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	if err := f.disk.check(f.disk.faults.Sync); err != nil {
		return err
	}
	f.durable = append(f.durable, make([]byte, len(f.data)-len(f.durable))...)
	copy(f.durable[f.from:f.to], f.data[f.from:f.to])
	f.from, f.to = 0, 0
	return nil
}

// WriteSync implements store.File: a crash before it ends may leave any part of p.
func (f *memFile) WriteSync(p []byte, off int64) error {
	if _, err := f.WriteAt(p, off); err != nil {
		return err
	}
	return f.Sync()
}

// Size implements store.File.
func (f *memFile) Size() (int64, error) { return int64(len(f.data)), nil }

// Close implements store.File.
func (f *memFile) Close() error { return nil }

// ReadCached implements store.File. The page cache has about every second range.
func (f *memFile) ReadCached(b []byte, off int64) bool {
	if bits.OnesCount64(uint64(off))%2 == 1 {
		return false
	}
	n, _ := f.ReadAt(b, off)
	return n == len(b)
}

// LongestRead returns the length of the longest read since the last call.
func (d *Disk) LongestRead() (n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	n, d.longest = d.longest, 0
	return n
}

// WillRead does nothing.
func (*memFile) WillRead(_, _ int64) {}

// Path returns "", because the files are in no file system.
func (*Disk) Path(string) string { return "" }

// SyncsAside returns true, because a sync blocks no thread.
func (*Disk) SyncsAside() bool { return true }
