package store

import (
	"fmt"
	"os"
	"sync"
)

// Scratch is a temporary file for sorting the input of a Build. It has no name, so a crash frees its space.
type Scratch struct {
	store *Store
	file  *os.File
}

// scratchFiles are closed by Discard, unless their users have closed them.
type scratchFiles struct {
	mu    sync.Mutex
	files []*Scratch
}

// Scratch creates a scratch file on the store's disk. The caller closes it before Finish; Discard closes it too.
func (b *Build) Scratch() (*Scratch, error) {
	f := &Scratch{store: b.s}
	err := b.s.opts.fds.retry(func() (err error) {
		f.file, err = os.CreateTemp(b.table.Dir(), "scratch-") // Open removes the directory of an unfinished build
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("store: create scratch file: %w", err)
	}
	if err := os.Remove(f.file.Name()); err != nil {
		_ = f.Close()
		return nil, fmt.Errorf("store: create scratch file: %w", err)
	}
	b.scratch.mu.Lock()
	defer b.scratch.mu.Unlock()
	b.scratch.files = append(b.scratch.files, f)
	return f, nil
}

// Write appends p. It returns ErrFull once the disk's reserve is reached.
func (f *Scratch) Write(p []byte) (int, error) {
	if f.store.noSpace.Load() {
		return 0, ErrFull
	}
	return f.file.Write(p)
}

// ReadAt implements io.ReaderAt.
func (f *Scratch) ReadAt(p []byte, offset int64) (int, error) { return f.file.ReadAt(p, offset) }

// Free returns the space of a range that will not be read again, if the file system can.
func (f *Scratch) Free(offset, length int64) { punchHole(f.file, offset, length) }

// Close frees the file.
func (f *Scratch) Close() error { return f.file.Close() }
