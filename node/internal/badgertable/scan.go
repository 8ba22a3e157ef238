package badgertable

import (
	"bytes"
	"runtime"
	"runtime/debug"
	"sync"

	"github.com/dgraph-io/badger/v4"
)

// Scan implements store.Table. Badger's prefetching of values is off: it reduces the rate to a third.
func (t *Table) Scan(from, to []byte, fn func(key, value []byte) error) error {
	db := t.use()
	defer db.release()
	if t.closed.Load() {
		return ErrClosed // Badger would panic
	}
	t.torn.RLock()
	txn := db.NewTransaction(false)
	t.torn.RUnlock()
	defer txn.Discard()
	// Without AllVersions the iterator looks for the next live row, through all deleted partitions behind the range.
	s := tableScan{t: t, txn: txn, it: txn.NewIterator(badger.IteratorOptions{AllVersions: true}), from: from, to: to}
	defer s.it.Close()
	if list := db.uncachedFiles(t.opts.cachedTableBytes()); list != nil {
		s.ahead = newReadAhead(list, to, loadBlocks)
	}
	for !t.closed.Load() { // Close waits only briefly, and the caller may have given up
		if found, err := s.next(); !found || err != nil {
			return err
		}
		if err := fn(s.key, s.value); err != nil {
			return err
		}
	}
	return ErrClosed
}

// tableScan is the state of one Scan.
type tableScan struct {
	t          *Table
	txn        *badger.Txn
	it         *badger.Iterator
	from, to   []byte
	ahead      *readAhead // nil if the table is cached
	begun      bool
	key, value []byte
}

// next moves to the next live row. The caller's function runs outside, so that only Badger's panics are caught.
func (s *tableScan) next() (found bool, err error) {
	was := debug.SetPanicOnFault(true)
	defer func() {
		debug.SetPanicOnFault(was)
		if failure := panicked(recover()); failure != nil {
			found, err = false, failure
		}
	}()
	if s.begun {
		s.it.Next()
	} else {
		s.begun = true
		s.ahead.reach(s.from)
		s.it.Seek(s.from)
	}
	for ; s.it.Valid(); s.it.Next() {
		item := s.it.Item()
		key := item.Key()
		if bytes.Compare(key, s.to) >= 0 {
			break
		}
		if bytes.Equal(key, s.key) { // an older version
			continue
		}
		s.ahead.reach(key)
		if s.key = append(s.key[:0], key...); !item.IsDeletedOrExpired() {
			s.value, err = s.t.value(s.value[:0], s.txn, item)
			return err == nil, damage(err)
		}
	}
	return false, nil
}

const (
	// aheadBlocks is how many blocks of a file a scan loads at a time.
	aheadBlocks = 64
	// overshootBlocks covers the rows by which Badger's iterator is ahead of its caller.
	overshootBlocks = 2
)

// readAhead loads the blocks that a scan is about to read (see fileLister). The kernel would read its whole window
// around the start of the range in each level, which may be many times the range. And a goroutine that waits in a page
// fault keeps its processor from the clients.
type readAhead struct {
	levels [][]*tableFile
	to     []byte
	load   func(f *tableFile, from, to int)
	// due has, by level, the key at which more must be loaded. next is the least of them.
	due  [][]byte
	next []byte
}

func newReadAhead(list *fileList, to []byte, load func(f *tableFile, from, to int)) *readAhead {
	return &readAhead{levels: list.levels, to: to, load: load, due: make([][]byte, len(list.levels))}
}

// reach prepares the scan for the rows from key on. A nil readAhead does nothing.
func (r *readAhead) reach(key []byte) {
	if r != nil && bytes.Compare(key, r.next) >= 0 {
		r.advance(key)
	}
}

func (r *readAhead) advance(key []byte) {
	// Badger truncates a file that it has compacted, and an index may be damaged. The scan then goes on unaided.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() { _ = recover() }()
	r.next = r.to
	next := r.to
	for i, files := range r.levels {
		if bytes.Compare(key, r.due[i]) >= 0 {
			r.due[i] = r.loadLevel(filesFrom(files, key), key)
		}
		if bytes.Compare(r.due[i], next) < 0 {
			next = r.due[i]
		}
	}
	r.next = next
}

// loadLevel loads the blocks from key on, and returns the key at which more are needed.
func (r *readAhead) loadLevel(files []*tableFile, key []byte) (due []byte) {
	for _, f := range files {
		index, err := f.blocks()
		if err != nil {
			continue
		}
		first, _ := index.blocksOf(key)
		_, last := index.blocksOf(r.to)
		final := index.OffsetsLength() - 1
		if last > first+aheadBlocks {
			last = first + aheadBlocks
			due = bytes.Clone(index.firstKey(last))
		}
		from, to := index.span(first, min(last+overshootBlocks, final))
		runtime.KeepAlive(index)
		r.load(f, from, to)
		if due != nil {
			return due
		}
		if last+overshootBlocks <= final || bytes.Compare(f.first, r.to) >= 0 {
			break
		}
		if bytes.Compare(f.first, key) > 0 { // so that no more than two files are loaded at a time
			return f.first
		}
	}
	return r.to
}

var aheadBuffers = sync.Pool{New: func() any { return new([128 << 10]byte) }}

// loadBlocks brings a part of f into the page cache. It leaves errors to the scan.
func loadBlocks(f *tableFile, from, to int) {
	buf := aheadBuffers.Get().(*[128 << 10]byte)
	defer aheadBuffers.Put(buf)
	for from < to && f.readAt(buf[:min(len(buf), to-from)], from) == nil {
		from += len(buf)
	}
}
