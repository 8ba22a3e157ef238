package store

import (
	"bytes"
	"encoding/binary"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/fb"
	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/badger/v4/y"
	"github.com/dgraph-io/ristretto/v2/z"
)

const (
	// minListInterval is the least time between two listings of the table files. Newer files are still cached.
	minListInterval = time.Second
	// maxMappedFiles keeps these mappings and Badger's together below Linux's default limit of 65,530.
	maxMappedFiles = 25_000
)

// blockLoader brings the blocks that a lookup will touch into the page cache, and nothing else.
//
// Badger reads through memory maps, where a miss makes the kernel read the device's whole read-ahead window: 128 KiB to
// several MiB for a block of 4 KiB. Compactions and scans need that, so it cannot be turned off. The loader finds the
// block through a second mapping without read-ahead. It only advises: a stale or damaged view makes a lookup slower.
type blockLoader struct {
	files   atomic.Pointer[fileList]
	listing sync.Mutex
}

// fileList is the table files by level and in key order. Those of level 0 overlap, so each counts as a level. The list
// is empty while they all fit in memory.
type fileList struct {
	levels  [][]*tableFile
	expires time.Time
}

type tableFile struct {
	id          uint64
	first, last []byte
	name        string
	once        sync.Once
	data        []byte // unmapped once the tableFile is garbage
	index       *fb.TableIndex
}

// loadBlocks prepares a lookup of key, if the table files together are larger than cached.
func (db *database) loadBlocks(key []byte, cached int64) {
	if list := db.uncachedFiles(cached); list != nil {
		list.visitBlocks(key, loadPages)
	}
}

// uncachedFiles returns the table files if together they are larger than cached, and otherwise nil.
func (db *database) uncachedFiles(cached int64) *fileList {
	list := db.blocks.files.Load()
	if (list == nil || time.Now().After(list.expires)) && db.blocks.listing.TryLock() {
		list = db.listFiles(list, cached)
		db.blocks.files.Store(list)
		db.blocks.listing.Unlock()
	}
	if list == nil || len(list.levels) == 0 {
		return nil
	}
	return list
}

// listFiles returns the current files. Those that are in old keep their mappings.
func (db *database) listFiles(old *fileList, cached int64) *fileList {
	began, list := time.Now(), &fileList{}
	size, count := int64(0), 0
	for _, l := range db.Levels() {
		size, count = size+l.Size, count+l.NumTables
	}
	if size > cached && count <= maxMappedFiles {
		list.levels = old.updated(db.dir, db.Tables())
	}
	list.expires = time.Now().Add(max(minListInterval, 100*time.Since(began)))
	return list
}

func (l *fileList) updated(dir string, tables []badger.TableInfo) (levels [][]*tableFile) {
	known := map[uint64]*tableFile{}
	if l != nil {
		for _, f := range slices.Concat(l.levels...) {
			known[f.id] = f
		}
	}
	var newest [][]*tableFile
	for _, t := range tables {
		f := known[t.ID]
		if f == nil {
			f = &tableFile{id: t.ID, first: y.ParseKey(t.Left), last: y.ParseKey(t.Right), name: table.NewFilename(t.ID, dir)}
		}
		if t.Level == 0 {
			newest = append(newest, []*tableFile{f})
			continue
		}
		for len(levels) <= t.Level {
			levels = append(levels, nil)
		}
		levels[t.Level] = append(levels[t.Level], f)
	}
	for _, files := range levels {
		slices.SortFunc(files, func(a, b *tableFile) int { return bytes.Compare(a.first, b.first) })
	}
	return append(levels, newest...)
}

// visitBlocks calls visit with the pages that Badger will read for key in each level.
func (l *fileList) visitBlocks(key []byte, visit func(pages []byte)) {
	// Badger truncates a file that it has compacted, and an index may be damaged. Its own lookup reports the latter.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() { _ = recover() }()
	hash := y.Hash(key)
	for _, files := range l.levels {
		if files = filesFrom(files, key); len(files) == 0 || bytes.Compare(files[0].first, key) > 0 {
			continue
		}
		f := files[0]
		f.once.Do(f.open)
		if f.index != nil && y.Filter(f.index.BloomFilterBytes()).MayContain(hash) {
			visit(f.pagesOf(key))
		}
		runtime.KeepAlive(f)
	}
}

// filesFrom returns the files of a level that do not end before key.
func filesFrom(files []*tableFile, key []byte) []*tableFile {
	return files[sort.Search(len(files), func(i int) bool { return bytes.Compare(files[i].last, key) >= 0 }):]
}

// open maps the file and finds its index. The file ends with the index, its length, a checksum and its length.
func (f *tableFile) open() {
	file, err := os.Open(f.name)
	if err != nil {
		return
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return
	}
	if f.data, err = z.Mmap(file, false, info.Size()); err != nil {
		return
	}
	runtime.AddCleanup(f, func(data []byte) { _ = z.Munmap(data) }, f.data)
	_ = z.Madvise(f.data, false)
	lengthBefore := func(end int) int { return int(binary.BigEndian.Uint32(f.data[end-4:])) }
	end := len(f.data) - 4 - lengthBefore(len(f.data))
	f.index = fb.GetRootAsTableIndex(f.data[end-4-lengthBefore(end):end-4], 0)
}

// pagesOf returns the pages of the block that may hold key.
func (f *tableFile) pagesOf(key []byte) []byte { return f.pages(f.blocksOf(key)) }

// blocksOf returns the blocks that Badger reads to find key: the one that may hold it, and the one before if that
// starts with key.
func (f *tableFile) blocksOf(key []byte) (first, last int) {
	last = max(0, sort.Search(f.index.OffsetsLength(), func(i int) bool {
		return bytes.Compare(f.firstKey(i), key) > 0
	})-1)
	if last > 0 && bytes.Equal(f.firstKey(last), key) {
		return last - 1, last
	}
	return last, last
}

func (f *tableFile) firstKey(i int) []byte {
	var block fb.BlockOffset
	f.index.Offsets(&block, i)
	return y.ParseKey(block.KeyBytes())
}

// pages returns the pages of the blocks from first to last.
func (f *tableFile) pages(first, last int) []byte {
	var block fb.BlockOffset
	f.index.Offsets(&block, first)
	from := int(block.Offset()) &^ (os.Getpagesize() - 1)
	f.index.Offsets(&block, last)
	return f.data[from : block.Offset()+block.Len()]
}
