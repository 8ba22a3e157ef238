package badgertable

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/fb"
	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/badger/v4/y"

	"kai/node/internal/base/limits"
	"kai/node/internal/storage/basefile"
)

const (
	// minRelistInterval is the least time between two listings of the table files.
	minRelistInterval = 100 * time.Millisecond
	// relistPerFile is about a hundred times what listing a file costs. The listing's own duration is no measure of
	// that, because it may wait for a compaction, which is when a new list is needed most.
	relistPerFile = 100 * time.Microsecond
	// maxMappedFiles keeps the mappings of their indexes and Badger's together below Linux's default limit of 65,530.
	maxMappedFiles = 25_000
	// maxKeptFiles bounds the descriptors that stay open. Other files are opened for each read.
	maxKeptFiles = 1024
)

// fileLister lists the table files for lookups and scans that read their blocks with pread.
//
// Badger reads through memory maps, where a miss makes the kernel read the device's whole read-ahead window: 128 KiB to
// several MiB for a block of 4 KiB. Compactions need that, so it cannot be turned off.
type fileLister struct {
	files   atomic.Pointer[fileList]
	listing sync.Mutex
}

// fileList is the table files by level and in key order. Those of level 0 overlap, so each counts as a level, the
// newest first.
type fileList struct {
	levels   [][]*tableFile
	expires  time.Time
	manifest *tableSet // as it was before the listing
	// complete is a version such that the files reflect every transaction up to it. newest is the highest in any file.
	complete, newest uint64
}

type tableFile struct {
	id, newest  uint64
	first, last []byte
	name        string
	kept        *os.File // nil if the file is opened for each read
	index       atomic.Pointer[blockIndex]
	transient   atomic.Bool // its index is mapped for each read
	compacted   atomic.Bool // each further look at its index would cost a signal
}

// blockIndex is the mapped end of a table file. Its readers call release.
type blockIndex struct {
	fb.TableIndex
	filter y.Filter
	own    *indexFile // nil if the index is shared, and unmapped once it is garbage
}

func (x *blockIndex) release() {
	if x.own != nil {
		x.own.unmap()
	}
	runtime.KeepAlive(x)
}

// Close closes the descriptors of the listed files, and Badger.
func (db *database) Close() error {
	db.closing.Store(true)
	db.blocks.listing.Lock()
	if old := db.blocks.files.Swap(&fileList{expires: time.Now().AddDate(100, 0, 0)}); old != nil {
		old.closeExcept(nil)
	}
	db.blocks.listing.Unlock()
	defer manifests.CompareAndDelete(filepath.Clean(db.dir), db.manifest)
	return db.DB.Close()
}

// currentFiles returns the table files. While one caller renews the list, the others use the old one, unless that is so
// old that they would miss files which have been on the disk for some time.
func (db *database) currentFiles() *fileList {
	l := &db.blocks
	switch list := l.files.Load(); {
	case !list.expiredFor(0):
		return list
	case list.expiredFor(minRelistInterval):
		l.listing.Lock()
	case !l.listing.TryLock():
		return list
	}
	defer l.listing.Unlock()
	if old := l.files.Load(); old.expiredFor(0) {
		l.files.Store(db.listFiles(old))
	}
	return l.files.Load()
}

// latestFiles is currentFiles for a scan, which uses its list for long. It also renews it after any flush or
// compaction.
func (db *database) latestFiles() *fileList {
	if list := db.currentFiles(); list.manifest == db.manifest.tables.Load() {
		return list
	}
	db.blocks.listing.Lock()
	defer db.blocks.listing.Unlock()
	if old := db.blocks.files.Load(); old.manifest != db.manifest.tables.Load() && !db.closing.Load() {
		db.blocks.files.Store(db.listFiles(old))
	}
	return db.blocks.files.Load()
}

func (l *fileList) expiredFor(d time.Duration) bool { return l == nil || time.Since(l.expires) > d }

// listFiles returns the current files. Those that are in old keep their indexes and descriptors.
func (db *database) listFiles(old *fileList) *fileList {
	if old == nil {
		old = &fileList{}
	}
	list := &fileList{complete: old.newest, newest: old.newest, manifest: db.manifest.tables.Load()}
	tables := db.Tables()
	list.add(db.dir, tables, old.closeExcept(tables))
	list.expires = time.Now().Add(max(minRelistInterval, time.Duration(len(tables))*relistPerFile))
	return list
}

// closeExcept closes the files that are not among tables, and returns the others.
func (l *fileList) closeExcept(tables []badger.TableInfo) map[uint64]*tableFile {
	known := make(map[uint64]*tableFile, len(tables))
	for _, t := range tables {
		known[t.ID] = nil
	}
	for _, f := range slices.Concat(l.levels...) {
		if _, ok := known[f.id]; ok {
			known[f.id] = f
		} else if f.kept != nil {
			_ = f.kept.Close() // it was only read
		}
	}
	return known
}

func (l *fileList) add(dir string, tables []badger.TableInfo, known map[uint64]*tableFile) {
	spare := spareDescriptors(known)
	var level0, levels [][]*tableFile
	for i, t := range tables {
		f := known[t.ID]
		if f == nil {
			f = &tableFile{
				id: t.ID, newest: t.MaxVersion, first: y.ParseKey(t.Left), last: y.ParseKey(t.Right),
				name: table.NewFilename(t.ID, dir),
			}
			if spare > 0 {
				spare--
				f.kept, _ = openRandom(f.name) // otherwise each read tries
			}
		}
		if f.transient.Store(i >= maxMappedFiles); i >= maxMappedFiles {
			f.index.Store(nil)
		}
		l.newest = max(l.newest, f.newest)
		if t.Level == 0 {
			// Badger lists one level after the other, so a lower one may have parts of later flushes.
			l.complete = max(l.complete, f.newest)
			level0 = append(level0, []*tableFile{f})
			continue
		}
		for len(levels) < t.Level {
			levels = append(levels, nil)
		}
		levels[t.Level-1] = append(levels[t.Level-1], f)
	}
	for _, files := range levels {
		slices.SortFunc(files, func(a, b *tableFile) int { return bytes.Compare(a.first, b.first) })
	}
	slices.Reverse(level0)
	l.levels = append(level0, levels...)
}

// spareDescriptors returns how many more files may stay open. They never take from the reserve.
func spareDescriptors(known map[uint64]*tableFile) int {
	limit, unlisted := limits.FileLimit(), 0
	spare := min(maxKeptFiles, limit/16)
	for _, f := range known {
		if f == nil {
			unlisted++
		} else if f.kept != nil {
			spare--
		}
	}
	if spare = min(spare, unlisted); spare <= 0 {
		return 0
	}
	reserve := limits.ReserveOf(limit).Clients
	return limits.FreeFiles(limit, reserve+spare) - reserve
}

// filesFrom returns the files of a level that do not end before key.
func filesFrom(files []*tableFile, key []byte) []*tableFile {
	return files[sort.Search(len(files), func(i int) bool { return bytes.Compare(files[i].last, key) >= 0 }):]
}

// use calls fn with a descriptor of the file. The kept one is closed when the file leaves the list.
func (f *tableFile) use(fn func(*os.File) error) error {
	if f.kept != nil {
		if err := fn(f.kept); !errors.Is(err, fs.ErrClosed) {
			return err
		}
	}
	return withFile(f.name, fn)
}

// withFile calls fn with a file that is open for reads without read-ahead.
func withFile(name string, fn func(*os.File) error) error {
	file, err := openRandom(name)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()
	return fn(file)
}

// readAt fills buf from the file, and reads no more of it.
func (f *tableFile) readAt(buf []byte, offset int) error {
	return f.use(func(file *os.File) error {
		_, err := file.ReadAt(buf, int64(offset))
		return err
	})
}

// blocks returns the file's index, whose pages it shares with Badger and the IndexKeeper. Reading them may fault.
func (f *tableFile) blocks() (*blockIndex, error) {
	if index := f.index.Load(); index != nil {
		return index, nil
	}
	end := &indexFile{name: f.name}
	if err := f.use(end.findIndexIn); err != nil {
		return nil, err
	}
	if err := f.use(end.mapIndexIn); err != nil {
		return nil, err
	}
	index := new(blockIndex)
	runtime.AddCleanup(index, (*indexFile).unmap, end)
	_, encoded, intact := basefile.CutIndex(end.pages)
	if !intact {
		end.unmap()
		return nil, y.ErrChecksumMismatch
	}
	index.TableIndex = *fb.GetRootAsTableIndex(encoded, 0)
	index.filter = index.BloomFilterBytes()
	if f.transient.Load() {
		index.own = end
	} else {
		f.index.Store(index)
	}
	return index, nil
}

// blocksOf returns the blocks that may hold the newest version of key: the last one that starts before key, and the
// next if that starts with key. Older versions may fill any number of blocks after them.
func (x *blockIndex) blocksOf(key []byte) (first, last int) {
	count := x.OffsetsLength()
	next := sort.Search(count, func(i int) bool { return bytes.Compare(x.firstKey(i), key) >= 0 })
	first = max(0, next-1)
	if next < count && bytes.Equal(x.firstKey(next), key) {
		return first, next
	}
	return first, first
}

func (x *blockIndex) firstKey(i int) []byte {
	var block fb.BlockOffset
	x.Offsets(&block, i)
	return y.ParseKey(block.KeyBytes())
}

// span returns where the blocks from first to last begin and end in the file.
func (x *blockIndex) span(first, last int) (from, to int) {
	var block fb.BlockOffset
	x.Offsets(&block, first)
	from = int(block.Offset())
	x.Offsets(&block, last)
	return from, int(block.Offset() + block.Len())
}
