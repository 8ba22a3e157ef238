package badgertable

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"runtime/debug"
	"slices"
	"sort"
	"sync"
	"syscall"

	"github.com/dgraph-io/badger/v4/y"

	"kai/node/internal/storage/basefile"
	"kai/node/record"
)

// Badger's flags of a row. A row with any but these needs Badger to interpret it.
const badgerDeleted, badgerInTransaction = 1 << 0, 1 << 6

// errAskBadger says that the listed files cannot answer a lookup.
var errAskBadger = errors.New("the listed files are not enough")

// usualKeyLen is the length of the longest key of a record: its space, its partition and its own key.
const usualKeyLen = 1 + 4 + record.MaxInternalKey

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// maxBlockBytes is more than any memtable holds.
const maxBlockBytes = 2 * maxMemTable

var errBlockLength = errors.New("invalid block length")

var blockBuffers = sync.Pool{New: func() any { return new([]byte) }}

// fileLookup is the search for one key in the table files.
type fileLookup struct {
	key  []byte
	hash uint32
	// buf is dst with the value of the newest version so far.
	dst, buf       []byte
	version        uint64
	meta, userMeta byte
}

// unreadFile is the error of a lookup that could not search a file, whose rows have versions up to newest.
type unreadFile struct {
	error
	newest uint64
}

func (e *unreadFile) Unwrap() error { return e.error }

// readFiles looks key up in the listed files. The error is nil, errAskBadger, or an *unreadFile. Before it refers to
// Badger, it verifies every block that Badger will read, which then finds them in the page cache.
func (db *database) readFiles(list *fileList, dst, key []byte) (value []byte, found bool, err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	l := fileLookup{key: key, hash: y.Hash(key), dst: dst}
	if db.writes.since(l.hash, list.complete) {
		err = errAskBadger
	}
	var unread *unreadFile
	for _, files := range list.levels {
		if files = filesFrom(files, key); len(files) == 0 || bytes.Compare(files[0].first, key) > 0 {
			continue
		}
		f := files[0]
		if err == nil && f.newest <= l.version {
			continue
		}
		if f.compacted.Load() {
			err = errAskBadger
		} else if failure := l.search(f); failure != nil {
			if failure = db.blame(f, failure); failure != nil && (unread == nil || f.newest > unread.newest) {
				unread = &unreadFile{failure, f.newest}
			}
			err = errAskBadger
		}
		if l.userMeta != 0 || l.meta&^(badgerDeleted|badgerInTransaction) != 0 {
			err = errAskBadger
		}
	}
	if unread != nil && unread.newest > l.version {
		return dst, false, unread
	}
	if err != nil || l.version == 0 || l.meta&badgerDeleted != 0 {
		return dst, false, err
	}
	return l.buf, true, nil
}

// blame returns the error for a failed read of f. It is nil if Badger has compacted and truncated f.
func (db *database) blame(f *tableFile, failure error) error {
	if !db.manifest.has(f.id) { // a scan may still be reading it
		if info, err := os.Stat(f.name); errors.Is(err, fs.ErrNotExist) || err == nil && info.Size() == 0 {
			f.compacted.Store(true)
			return nil
		}
	}
	return readError(f.name, failure)
}

// readError returns the error for a failed read of a file that the table has.
func readError(name string, failure error) error {
	// Such as a lack of descriptors or of memory, which says nothing about the file.
	if errno, ok := errors.AsType[syscall.Errno](failure); ok && errno != syscall.ENOENT {
		if e, ok := errors.AsType[*fs.PathError](failure); !ok || e.Op != "read" || errno != syscall.EIO {
			return fmt.Errorf("store: cannot read %s: %w", name, failure)
		}
	}
	return fmt.Errorf("%w: %w: %s: %w", record.ErrCorrupt, ErrDamaged, name, failure)
}

// search takes the newest version of the key in f, unless it has a newer one.
func (l *fileLookup) search(f *tableFile) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("unreadable index or block: %v", cause)
		}
	}()
	index, err := f.blocks()
	if err != nil {
		return err
	}
	defer index.release()
	if !index.filter.MayContain(l.hash) {
		return nil
	}
	buf := blockBuffers.Get().(*[]byte)
	defer blockBuffers.Put(buf)
	for i, last := index.blocksOf(l.key); i <= last; i++ {
		from, to := index.span(i, i)
		if to-from > maxBlockBytes {
			return errBlockLength
		}
		*buf = slices.Grow((*buf)[:0], to-from)[:to-from]
		if err := f.readAt(*buf, from); err != nil {
			return err
		}
		block, intact := basefile.ParseBlock(*buf)
		if !intact {
			return y.ErrChecksumMismatch
		}
		if l.searchBlock(block) {
			break
		}
	}
	return nil
}

// searchBlock reports whether the block has the key. Keys end with their version, and the newest comes first.
func (l *fileLookup) searchBlock(block basefile.Block) bool {
	var buf [usualKeyLen + 8]byte
	i := sort.Search(block.Len(), func(i int) bool {
		key, _ := block.Row(i, buf[:])
		return bytes.Compare(y.ParseKey(key), l.key) >= 0
	})
	if i == block.Len() {
		return false
	}
	key, value := block.Row(i, buf[:])
	if !bytes.Equal(y.ParseKey(key), l.key) {
		return false
	}
	if version := y.ParseTs(key); version > l.version {
		var v y.ValueStruct
		v.Decode(value)
		l.buf, l.version, l.meta, l.userMeta = append(l.dst, v.Value...), version, v.Meta, v.UserMeta
	}
	return true
}
