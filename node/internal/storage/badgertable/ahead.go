package badgertable

import (
	"bytes"
	"fmt"
	"slices"
	"sync"

	"github.com/dgraph-io/badger/v4/y"

	"kai/node/internal/storage/medium"
)

const (
	// aheadBlocks is how many blocks of a file a scan loads at a time.
	aheadBlocks = 64
	// aheadBytes is the size of a read, unless a block is larger.
	aheadBytes = 128 << 10
	// overshootBlocks covers the rows by which Badger's iterator is ahead of its caller.
	overshootBlocks = 2
)

// readAhead loads and verifies the blocks that a scan is about to read. Badger would skip a damaged block and the rest
// of its file. The kernel would read its whole window around the start of the range in each level, which may be many
// times the range. And a goroutine that waits in a page fault keeps its processor from the clients.
type readAhead struct {
	db     *database
	levels [][]*tableFile
	to     []byte
	read   func(f *tableFile, buf []byte, offset int) error
	// due has, by level, the first key whose blocks may not be verified, or nil if there is none. next is the least.
	due  [][]byte
	next []byte
}

func newReadAhead(db *database, list *fileList, from, to []byte) *readAhead {
	r := &readAhead{db: db, levels: list.levels, to: to, read: (*tableFile).readAt}
	if bytes.Compare(from, to) < 0 {
		r.next = append([]byte{}, from...)
		r.due = slices.Repeat([][]byte{r.next}, len(list.levels))
	}
	return r
}

// reach returns once all blocks with rows of the range up to key are verified.
func (r *readAhead) reach(key []byte) (err error) {
	if !isDue(r.next, key) {
		return nil
	}
	r.next = nil
	for i, files := range r.levels {
		for isDue(r.due[i], key) {
			if r.due[i], err = r.loadLevel(files, r.due[i]); err != nil {
				return err
			}
		}
		if r.next == nil || isDue(r.due[i], r.next) {
			r.next = r.due[i]
		}
	}
	return nil
}

func isDue(due, key []byte) bool { return due != nil && bytes.Compare(due, key) <= 0 }

// loadLevel loads blocks from key on, and returns a higher key at which more are needed, or nil.
func (r *readAhead) loadLevel(files []*tableFile, key []byte) (due []byte, err error) {
	if files = filesFrom(files, key); len(files) == 0 || bytes.Compare(files[0].first, r.to) >= 0 {
		return nil, nil
	}
	f := files[0]
	if !f.compacted.Load() {
		if due, err = r.loadFile(f, key); err != nil {
			err = r.db.blame(f, err)
		}
	}
	if due == nil && bytes.Compare(f.last, r.to) < 0 {
		due = append(slices.Clip(f.last), 0) // the next key
	}
	return due, err
}

var aheadBuffers = sync.Pool{New: func() any { return new([]byte) }}

// loadFile loads blocks of f from key on, and returns the key at which more of them are needed, or nil.
func (r *readAhead) loadFile(f *tableFile, key []byte) (due []byte, err error) {
	defer func() {
		if cause := recover(); cause != nil { // the scan has turned faults into panics
			due, err = nil, fmt.Errorf("unreadable index or block: %v", cause)
		}
	}()
	index, err := f.blocks()
	if err != nil {
		return nil, err
	}
	defer index.release()
	first, _ := index.blocksOf(key)
	last, _ := index.blocksOf(r.to)
	for i := first + aheadBlocks; i < last && due == nil; i++ {
		if next := index.firstKey(i); bytes.Compare(next, key) > 0 { // the versions of key may fill many blocks
			last, due = i, bytes.Clone(next)
		}
	}
	buf := aheadBuffers.Get().(*[]byte)
	defer aheadBuffers.Put(buf)
	_, end := index.span(first, min(last+overshootBlocks, index.OffsetsLength()-1))
	start, loaded := 0, 0 // the part of the file that buf has
	for i := first; i <= last; i++ {
		from, to := index.span(i, i)
		if to-from > maxBlockBytes {
			return nil, errBlockLength
		}
		if to > loaded {
			start, loaded = from, max(to, min(end, from+aheadBytes))
			*buf = slices.Grow((*buf)[:0], loaded-start)[:loaded-start]
			err := r.read(f, *buf, start)
			if medium.IsUnreadable(err) && loaded > to { // the sector may belong to a block that is not needed
				loaded, *buf = to, (*buf)[:to-start]
				err = r.read(f, *buf, start)
			}
			if err != nil {
				return nil, err
			}
		}
		if !blockIsIntact((*buf)[from-start : to-start]) {
			return nil, y.ErrChecksumMismatch
		}
	}
	return due, nil
}
