package badgertable

import (
	"cmp"
	"encoding/binary"
	"errors"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/ristretto/v2/z"
	"golang.org/x/sys/unix"

	"kai/node/internal/base/lograte"
)

// maxResidentFiles keeps these mappings, fileLister's and Badger's below Linux's default limit of 65,530.
const maxResidentFiles = 12_000

// IndexKeeper keeps the indexes and filters of table and base files in memory. Badger reads them from its mappings of
// the files, so they share their pages with the keeper's mappings. It is for one goroutine.
type IndexKeeper struct {
	table *Table
	share int64
	bases func() []Index
	lend  func(bytes int64)
	lock  func(pages []byte) bool

	manifest fs.FileInfo  // that files is complete for, or nil
	files    []*indexFile // upper levels first
	warnings lograte.Limiter
}

// Index is the part of a base file from Start to its end, at Size.
type Index struct {
	Name        string
	Start, Size int64
}

// IndexUsage is the size of all indexes, of those that are kept in memory, and of those that are locked there.
type IndexUsage struct{ Bytes, Resident, Locked int64 }

// NewIndexKeeper returns a keeper of up to share bytes. It calls lend with the memory that it is about to use.
func (t *Table) NewIndexKeeper(share int64, bases func() []Index, lend func(bytes int64)) *IndexKeeper {
	return &IndexKeeper{table: t, share: share, bases: bases, lend: lend, lock: lockPages}
}

// indexFile is a table file, of which the pages from start on hold the index and the filter.
type indexFile struct {
	name        string
	level       uint8
	start, size int64
	pages       []byte // nil unless it is kept
	locked      bool
}

func (f *indexFile) bytes() int64 { return f.size - f.start }

// Pass follows the changes of the table, and touches the indexes that are not locked.
func (k *IndexKeeper) Pass(stop <-chan struct{}) IndexUsage {
	k.list()
	k.listBases()
	kept, keptBytes, all := k.choose()
	for _, f := range k.files[kept:] {
		f.unmap()
	}
	k.lend(keptBytes)
	var resident, locked int64
	for _, f := range k.files[:kept] {
		select {
		case <-stop:
			return IndexUsage{all, resident, locked}
		default:
		}
		if f.pages == nil && withFile(f.name, f.mapIndexIn) != nil {
			continue // it was compacted, or the next pass succeeds
		}
		if !f.locked {
			touchPages(f.pages)
			f.locked = k.lock(f.pages)
		}
		if resident += f.bytes(); f.locked {
			locked += f.bytes()
		}
	}
	return IndexUsage{all, resident, locked}
}

// choose returns how many of the first files are to be kept, the size of their indexes, and that of all indexes.
func (k *IndexKeeper) choose() (kept int, keptBytes, all int64) {
	o, size := &k.table.opts, int64(0)
	for i, f := range k.files {
		if size, all = size+f.size, all+f.bytes(); all <= k.share && i < maxResidentFiles {
			kept, keptBytes = i+1, all
		}
	}
	if size <= o.cachedTableBytes() {
		return 0, 0, all
	}
	if k.share > 0 && all > k.share && k.warnings.Allow("share", 24*time.Hour) {
		o.Logger.Warn("store_indexes_exceed_memory: some lookups will need several disk reads; "+
			"raise KAI_MEMORY_LIMIT or KAI_CACHE_BYTES, or add nodes", "index_bytes", all, "share_bytes", k.share)
	}
	return kept, keptBytes, all
}

// list updates files if the manifest has changed. It leaves errors to lookups and the daily check. Badger's own list
// would fault in every index, with read-ahead and under a lock.
func (k *IndexKeeper) list() {
	db := k.table.db
	info, err := os.Stat(filepath.Join(db.dir, badger.ManifestFilename))
	if old := k.manifest; err != nil ||
		old != nil && os.SameFile(old, info) && old.Size() == info.Size() && old.ModTime().Equal(info.ModTime()) {
		return
	}
	manifest, err := readManifest(db.dir, db.Opts())
	if err != nil {
		return
	}
	old := make(map[string]*indexFile, len(k.files))
	k.manifest, k.files = info, slices.DeleteFunc(k.files, func(f *indexFile) bool {
		if f.level != baseLevel {
			old[f.name] = f
		}
		return f.level != baseLevel
	})
	for id, t := range manifest.Tables {
		name := table.NewFilename(id, db.dir)
		f := old[name]
		if delete(old, name); f == nil {
			if f = (&indexFile{name: name}); withFile(name, f.findIndexIn) != nil {
				k.manifest = nil
				continue
			}
			if t.Level == 0 {
				_ = postdate(name) // it may have been compacted
			}
		}
		f.level, k.files = t.Level, append(k.files, f)
	}
	for _, f := range old {
		f.unmap()
	}
	slices.SortFunc(k.files, func(a, b *indexFile) int {
		return cmp.Or(cmp.Compare(a.level, b.level), cmp.Compare(a.name, b.name))
	})
}

// baseLevel sorts base files after the table's.
const baseLevel = math.MaxUint8

// listBases updates the base files at the end of files. Dropped ones must be unmapped, or their space stays in use.
func (k *IndexKeeper) listBases() {
	current := map[string]*indexFile{}
	for _, f := range k.bases() {
		start := f.Start &^ int64(os.Getpagesize()-1)
		current[f.Name] = &indexFile{name: f.Name, level: baseLevel, start: start, size: f.Size}
	}
	k.files = slices.DeleteFunc(k.files, func(f *indexFile) bool {
		gone := f.level == baseLevel && current[f.name] == nil
		if delete(current, f.name); gone {
			f.unmap()
		}
		return gone
	})
	k.files = slices.AppendSeq(k.files, maps.Values(current))
}

// Close releases the indexes.
func (k *IndexKeeper) Close() {
	for _, f := range k.files {
		f.unmap()
	}
}

// findIndexIn reads the end of the file: the index, its length, a checksum and its length.
func (f *indexFile) findIndexIn(file *os.File) error {
	info, err := file.Stat()
	if err != nil {
		return err
	}
	f.size, f.start = info.Size(), info.Size()
	for range 2 {
		var length [4]byte
		if _, err := file.ReadAt(length[:], f.start-4); err != nil {
			return err
		}
		if f.start -= 4 + int64(binary.BigEndian.Uint32(length[:])); f.start < 0 {
			return errors.New("invalid table footer")
		}
	}
	f.start &^= int64(os.Getpagesize() - 1)
	return nil
}

func (f *indexFile) mapIndexIn(file *os.File) (err error) {
	conn, closed := file.SyscallConn()
	if closed == nil {
		closed = conn.Control(func(fd uintptr) { // another goroutine may close the file
			f.pages, err = unix.Mmap(int(fd), f.start, int(f.bytes()), unix.PROT_READ, unix.MAP_SHARED)
		})
	}
	if closed != nil {
		return fs.ErrClosed
	}
	if err == nil {
		_ = z.Madvise(f.pages, false) // no read-ahead
	}
	return err
}

func (f *indexFile) unmap() {
	if f.pages != nil {
		_ = unix.Munmap(f.pages)
	}
	f.pages, f.locked = nil, false
}
