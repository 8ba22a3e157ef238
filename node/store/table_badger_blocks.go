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

// fileList is the table files below level 0, by level and in key order. It is empty while they all fit in memory.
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
	list := db.blocks.files.Load()
	if (list == nil || time.Now().After(list.expires)) && db.blocks.listing.TryLock() {
		list = db.listFiles(list, cached)
		db.blocks.files.Store(list)
		db.blocks.listing.Unlock()
	}
	if list == nil || len(list.levels) == 0 {
		return
	}
	list.visitBlocks(key, loadPages)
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
	for _, t := range tables {
		if t.Level == 0 { // just written, and not in key order
			continue
		}
		f := known[t.ID]
		if f == nil {
			f = &tableFile{id: t.ID, first: y.ParseKey(t.Left), last: y.ParseKey(t.Right), name: table.NewFilename(t.ID, dir)}
		}
		for len(levels) <= t.Level {
			levels = append(levels, nil)
		}
		levels[t.Level] = append(levels[t.Level], f)
	}
	for _, files := range levels {
		slices.SortFunc(files, func(a, b *tableFile) int { return bytes.Compare(a.first, b.first) })
	}
	return levels
}

// visitBlocks calls visit with the pages that Badger will read for key in each level.
func (l *fileList) visitBlocks(key []byte, visit func(pages []byte)) {
	// Badger truncates a file that it has compacted, and an index may be damaged. Its own lookup reports the latter.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() { _ = recover() }()
	hash := y.Hash(key)
	for _, files := range l.levels {
		i := sort.Search(len(files), func(i int) bool { return bytes.Compare(files[i].last, key) >= 0 })
		if i == len(files) || bytes.Compare(files[i].first, key) > 0 {
			continue
		}
		f := files[i]
		f.once.Do(f.open)
		if f.index != nil && y.Filter(f.index.BloomFilterBytes()).MayContain(hash) {
			visit(f.pagesOf(key))
		}
		runtime.KeepAlive(f)
	}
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

// pagesOf returns the pages of the block that may hold key. If a block starts with key, Badger reads the one before too.
func (f *tableFile) pagesOf(key []byte) []byte {
	var block fb.BlockOffset
	firstKey := func(i int) []byte {
		f.index.Offsets(&block, i)
		return y.ParseKey(block.KeyBytes())
	}
	i := max(0, sort.Search(f.index.OffsetsLength(), func(i int) bool { return bytes.Compare(firstKey(i), key) > 0 })-1)
	starts := bytes.Equal(firstKey(i), key)
	from, to := int(block.Offset()), int(block.Offset()+block.Len())
	if starts && i > 0 {
		f.index.Offsets(&block, i-1)
		from = int(block.Offset())
	}
	return f.data[from&^(os.Getpagesize()-1) : to]
}
