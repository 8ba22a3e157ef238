package store

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"kai/node/internal/base/limits"
	"kai/node/record"
)

// maxOpenBlobs is how many blob files stay open for reading under a limit of open files.
func maxOpenBlobs(limit int) int { return min(max(limit/16, 2), 256) }

// blobHandles bounds the blob files that are open for reading. It closes those that were not read recently.
//
// Readers hold no reference: a file finishes the reads in progress when it is closed, and a later one opens it again.
type blobHandles struct {
	disk Disk
	most int

	reading atomic.Int32 // calls of readAt in progress

	mu     sync.Mutex // not held across I/O
	open   []*blobFile
	closed bool
}

// blobHandle is a blob file's part of blobHandles.
type blobHandle struct {
	reader atomic.Pointer[File] // nil while it is closed
	used   atomic.Bool          // read since it was last considered for closing
}

// readAt fills b. Without a descriptor, the error wraps ErrBusy.
func (h *blobHandles) readAt(f *blobFile, b []byte, off int64) error {
	h.reading.Add(1)
	defer h.reading.Add(-1)
	for {
		file, own := f.reader.Load(), false
		if file == nil {
			opened, err := h.openFile(f)
			if err != nil {
				return err
			}
			file, own = &opened, true
		} else if !f.used.Load() {
			f.used.Store(true)
		}
		n, err := (*file).ReadAt(b, off)
		if own {
			h.keep(f, file) // only now, so that nobody can close it before its first read
		}
		if n == len(b) {
			return nil
		}
		if own || !errors.Is(err, os.ErrClosed) {
			return fmt.Errorf("%w: cannot read blob file %s: %w", record.ErrCorrupt, blobName(f.id), err)
		}
	}
}

// maxWaitingReads is the number of reads in progress from which readCached does not try. An attempt that fails may
// queue a request, and would block if a disk that hangs had taken too many.
const maxWaitingReads = 8

// readCached is readAt that fails rather than wait for the disk.
func (h *blobHandles) readCached(f *blobFile, b []byte, off int64) bool {
	file := f.reader.Load()
	if file == nil || h.reading.Load() >= maxWaitingReads {
		return false
	}
	if !f.used.Load() {
		f.used.Store(true)
	}
	return (*file).ReadCached(b, off)
}

// willRead announces a read. Whatever fails here does so again in that read.
func (h *blobHandles) willRead(f *blobFile, off, length int64) {
	if file := f.reader.Load(); file != nil {
		(*file).WillRead(off, length)
		return
	}
	if file, err := h.openFile(f); err == nil {
		file.WillRead(off, length)
		h.keep(f, &file)
	}
}

func (h *blobHandles) openFile(f *blobFile) (File, error) {
	h.mu.Lock()
	closed := h.closed
	h.mu.Unlock()
	if closed {
		return nil, ErrClosed
	}
	file, err := h.disk.Open(blobName(f.id))
	if limits.OutOfFiles(err) {
		_ = h.closeAll(false)
		file, err = h.disk.Open(blobName(f.id))
	}
	switch {
	case limits.OutOfFiles(err):
		return nil, fmt.Errorf("%w: %w; %s", ErrBusy, err, raiseFileLimit)
	case err != nil:
		return nil, fmt.Errorf("%w: cannot open blob file %s: %w", record.ErrCorrupt, blobName(f.id), err)
	}
	return file, nil
}

// keep leaves file open as the reader of f, in place of another one if need be.
func (h *blobHandles) keep(f *blobFile, file *File) {
	h.mu.Lock()
	surplus := file
	if !h.closed && f.reader.CompareAndSwap(nil, file) {
		if surplus = nil; len(h.open) >= h.most {
			surplus = h.evict()
		}
		h.open = append(h.open, f)
	}
	h.mu.Unlock()
	if surplus != nil {
		_ = (*surplus).Close()
	}
}

// evict takes out the oldest file that was not read since its last turn. The caller holds mu.
func (h *blobHandles) evict() *File {
	for turns := len(h.open); turns > 0 && h.open[0].used.Swap(false); turns-- {
		h.open = append(h.open[1:], h.open[0])
	}
	f := h.open[0]
	h.open = h.open[1:]
	return f.reader.Swap(nil)
}

// forget closes the reader of a file that nobody reads any more.
func (h *blobHandles) forget(f *blobFile) error {
	h.mu.Lock()
	h.open = slices.DeleteFunc(h.open, func(other *blobFile) bool { return other == f })
	file := f.reader.Swap(nil)
	h.mu.Unlock()
	if file == nil {
		return nil
	}
	return (*file).Close()
}

// closeAll closes all readers. If it is final, reads fail with ErrClosed afterwards.
func (h *blobHandles) closeAll(final bool) (err error) {
	var files []*File
	h.mu.Lock()
	for _, f := range h.open {
		files = append(files, f.reader.Swap(nil))
	}
	h.open, h.closed = nil, h.closed || final
	h.mu.Unlock()
	for _, file := range files {
		err = errors.Join(err, (*file).Close())
	}
	return err
}
