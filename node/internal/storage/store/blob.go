package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/base/invariant"
	"kai/node/internal/base/limits"
	"kai/node/internal/storage/badgertable"
	"kai/node/record"
)

// blobs keeps large records in blob files, and pointers to them in the table (DESIGN.md, "Blob files").
type blobs struct {
	disk      Disk
	table     Table
	heads     *heads
	least     int   // length of the smallest record that may go to a file
	large     int   // length from which every record does
	runBytes  int64 // see leastFor
	fileBytes int64 // a file ends with the entry that reaches this size
	handles   blobHandles
	fds       *descriptors
	log       *slog.Logger
	report    func(key []byte, err error) bool // see Store.reportCorrupt

	lastID  atomic.Uint64
	writer  blobWriter // guarded by Store.applyMu
	lastRun int64      // the mean run of the last batch; likewise
	// failure is the error that ended apply or move; guarded by Store.applyMu. The other one may already be waiting for
	// the lock, and would commit the size of entries that the file lacks.
	failure error
	// stored and moved count the bytes appended for writers and by the collector.
	stored, moved atomic.Int64
	// freed counts the bytes of the entries that writers have replaced. freeing estimates those that the overlay
	// will replace.
	freed, freeing atomic.Int64
	// collecting is when the collector last had nothing to do; nil while it has nothing.
	collecting atomic.Pointer[time.Time]

	mu    sync.RWMutex
	files map[uint64]*blobFile
	// readers counts the reads that began since files were last retired.
	readers atomic.Pointer[atomic.Int64]
}

// spaceBlob holds one row for each blob file: its size and its live bytes.
const spaceBlob = 'b'

func usageKey(id uint64) []byte { return binary.BigEndian.AppendUint64([]byte{spaceBlob}, id) }

// usageRow describes f. The caller holds blobs.mu.
func (f *blobFile) usageRow() Row {
	key := usageKey(f.id)
	value := binary.LittleEndian.AppendUint64(nil, uint64(f.size))
	return Row{Key: key, Value: checksumMeta(string(key), binary.LittleEndian.AppendUint64(value, uint64(f.live)))}
}

func newBlobs(disk Disk, table Table, o *Options) *blobs {
	b := &blobs{
		disk: disk, table: table, heads: newHeads(o.CacheBytes),
		least: o.BlobBytes, large: o.baseRecordBytes(), runBytes: o.runBytes,
		fileBytes: min(2*o.SegmentBytes, 64<<20),
		files:     map[uint64]*blobFile{}, handles: blobHandles{disk: disk, most: maxOpenBlobs(limits.FileLimit())},
		fds: o.fds, log: o.Logger,
	}
	b.writer.blobs = b
	b.readers.Store(new(atomic.Int64))
	return b
}

// open finds all files and reads their rows. A file without a row has size zero, so the collector removes it.
func (b *blobs) open() error {
	names, err := b.disk.List()
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, name := range names {
		var err error
		if strings.HasSuffix(name, newBlobSuffix) {
			err = b.disk.Remove(name)
		} else if id, ok := parseBlobName(name); ok {
			b.heads.use()
			err = b.addFile(id)
		}
		if err != nil {
			return err
		}
	}
	return b.table.Scan([]byte{spaceBlob}, []byte{spaceBlob + 1}, func(key, value []byte) error {
		value, err := openMeta(string(key), value)
		if err != nil || len(key) != 9 || len(value) != 16 {
			return fmt.Errorf("%w: the row of a blob file is damaged. %s", ErrTableDamaged, whatToDo)
		}
		id, size := binary.BigEndian.Uint64(key[1:]), int64(binary.LittleEndian.Uint64(value))
		f := b.files[id]
		if f == nil || f.torn < size {
			err := fmt.Errorf("%w: blob file %s is missing or truncated", ErrTableDamaged, blobName(id))
			f = &blobFile{id: id, handles: &b.handles, torn: size}
			b.files[id] = f
			b.lastID.Store(max(b.lastID.Load(), id))
			b.taint(f, err)
		}
		f.size, f.torn, f.live = size, f.torn-size, int64(binary.LittleEndian.Uint64(value[8:]))
		return nil
	})
}

func (b *blobs) addFile(id uint64) error {
	file, err := b.disk.Open(blobName(id))
	if err != nil {
		return err
	}
	f := &blobFile{id: id, handles: &b.handles}
	b.files[id] = f
	b.lastID.Store(max(b.lastID.Load(), id))
	f.torn, err = file.Size()
	return errors.Join(err, file.Close())
}

// create returns an empty file with a durable name, open for writing. Readers and the collector see it after grow.
func (b *blobs) create() (f *blobFile, out File, err error) {
	err = b.fds.retry(func() (err error) {
		f = &blobFile{id: b.lastID.Add(1), handles: &b.handles, summed: true, expiries: expiries{began: time.Now()}}
		name := fmt.Sprintf("%016x%s", f.id, newBlobSuffix)
		if out, err = b.disk.Create(name, 0); err != nil {
			return err
		}
		if err = b.disk.Rename(name, blobName(f.id)); err != nil {
			if limits.OutOfFiles(err) { // it was renamed, but the directory was not synced
				_ = b.disk.Remove(blobName(f.id))
			}
			return errors.Join(err, out.Close())
		}
		return nil
	})
	return f, out, err
}

// remove deletes a file that nothing points into. It is safe to lose the deletion in a crash.
func (b *blobs) remove(f *blobFile) error {
	b.mu.Lock()
	delete(b.files, f.id)
	b.mu.Unlock()
	return errors.Join(b.handles.forget(f), b.disk.Remove(blobName(f.id)))
}

func (b *blobs) Close() error { return errors.Join(b.writer.close(), b.handles.closeAll(true)) }

// all returns the files, oldest first.
func (b *blobs) all() []*blobFile {
	b.mu.RLock()
	defer b.mu.RUnlock()
	files := make([]*blobFile, 0, len(b.files))
	for _, f := range b.files {
		files = append(files, f)
	}
	slices.SortFunc(files, func(x, y *blobFile) int { return int(x.id) - int(y.id) })
	return files
}

// path returns the path of a blob file, or "" on a simulated disk.
func (b *blobs) path(id uint64) string { return b.disk.Path(blobName(id)) }

func (b *blobs) file(id uint64) *blobFile {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.files[id]
}

// usage returns the bytes of all files, and how many of them are garbage.
func (b *blobs) usage() (bytes, garbage int64) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	for _, f := range b.files {
		bytes, garbage = bytes+f.size+f.torn, garbage+f.size+f.torn-f.live
	}
	return bytes, garbage
}

// pin keeps the files that the table points into, now or later, until the caller subtracts one from the result.
func (b *blobs) pin() *atomic.Int64 {
	for {
		readers := b.readers.Load()
		readers.Add(1)
		if b.readers.Load() == readers {
			return readers
		}
		readers.Add(-1)
	}
}

// get is Table.Get that follows pointers. For a value beyond the limit it appends the record's head, and fails with
// tooLarge.
func (b *blobs) get(dst, key []byte, how reading) ([]byte, bool, error) {
	defer b.pin().Add(-1)
	value, found, err := b.heads.read(b.table, dst, key, false)
	if err != nil || !found || key[0] != spaceRecord || !isPointer(value[len(dst):]) {
		return value, found, err
	}
	var own [sharedHeaderLen + record.Overhead]byte // the record overwrites the pointer
	p, err := parsePointer(key, append(own[:0], value[len(dst):]...))
	if err != nil {
		return dst, false, err
	}
	if size := int(p.length) - len(p.head); how.limit != 0 && size > how.limit {
		return append(value[:len(dst)], p.head...), false, tooLarge(size)
	}
	if how.bulk {
		b.readAround(key, p)
	}
	if value, err = b.read(value[:len(dst)], key, p); err != nil {
		return value, false, blobError{err}
	}
	return value, true, nil
}

// blobError is the failure to read what an intact pointer leads to.
type blobError struct{ error }

func (e blobError) Unwrap() error { return e.error }

// read appends the record that p points to. The caller has pinned the files since before it read p.
func (b *blobs) read(dst, key []byte, p pointer) ([]byte, error) {
	f := b.file(p.file)
	if f == nil {
		return dst, fmt.Errorf("%w: blob file %s is missing", record.ErrCorrupt, blobName(p.file))
	}
	return f.read(dst, key, p)
}

// current returns the pointer that the table holds for key, if it holds one. It uses *buf, which the head aliases.
func (b *blobs) current(buf *[]byte, key []byte) (p pointer, ok bool, err error) {
	value, found, err := b.heads.read(b.table, (*buf)[:0], key, true)
	*buf = value
	if err != nil || !found || !isPointer(value) {
		return p, false, err
	}
	p, err = parsePointer(key, value)
	return p, err == nil, err
}

// holds reports whether the table points to a file for key.
func (b *blobs) holds(key []byte) bool {
	_, ok, _ := b.current(new([]byte), key)
	return ok
}

// takes reports whether a row's value may go to a blob file.
func (b *blobs) takes(r Row) bool { return len(r.Value) >= b.least && r.Key[0] == spaceRecord }

// apply is Table.Apply that moves large records to files. Each key occurs at most once. It changes rows.
func (b *blobs) apply(rows []Row) (err error) {
	if b.failure != nil {
		return b.failure
	}
	if err := b.resolveTouches(rows); err != nil { // nothing has changed yet
		return err
	}
	defer func() { b.failure = err }()
	freed := map[uint64]entries{}
	var buf []byte
	var placed []*Row
	var spread runs
	used, _ := b.usage()
	lookUp := used > 0 || b.heads.inUse()
	for i := range rows {
		r := &rows[i]
		if r.Key[0] != spaceRecord || isPointer(r.Value) { // a touch changes no file, and adds no key
			continue
		}
		var old pointer
		var ok, existed bool
		if lookUp {
			if old, ok, existed, err = b.replaced(&buf, r.Key); err != nil {
				return err
			}
		}
		b.heads.willWrite(*r, existed)
		if ok {
			freed[old.file] = freed[old.file].with(r.Key, old)
			b.noteReplaced(r.Key, old)
			b.freed.Add(old.entrySize(r.Key))
			b.freeing.Add(-min(old.entrySize(r.Key), max(b.freeing.Load(), 0)))
		}
		if existed && r.Delete {
			*r = badgertable.DeletePresent(r.Key)
		}
		if ok && r.Delete {
			b.notePurged(old.file)
		}
		if b.takes(*r) {
			placed = append(placed, r)
			spread.add(r.Key, len(r.Value))
		}
	}
	b.lastRun = spread.mean()
	least := b.leastFor(spread)
	for _, r := range placed {
		if len(r.Value) < least {
			continue
		}
		b.stored.Add(int64(len(r.Value)))
		if r.Value, err = b.writer.append(r.Key, r.Value); err != nil {
			return fmt.Errorf("store: write blob file: %w", err)
		}
	}
	if err = b.commit(rows, freed, nil); err == nil {
		b.heads.extendFilter(b.table)
	}
	return err
}

// replaced is current for a row that is about to be written, and also reports whether the key has an intact row. A
// damaged row must stay writable, and counts as no pointer. The daily check finds the garbage that it hides.
func (b *blobs) replaced(buf *[]byte, key []byte) (p pointer, ok, existed bool, err error) {
	p, ok, err = b.current(buf, key)
	for b.fds.patient(err) {
		p, ok, err = b.current(buf, key)
	}
	if errors.Is(err, record.ErrCorrupt) {
		return p, false, false, nil
	}
	return p, ok, len(*buf) > 0, err
}

// commit syncs the writer and applies rows, which replace the pointers to the freed entries of each file. The rows of
// the emptied files are deleted last.
//
// A crash may end the batch at any row. Live bytes fall before the rows and rise after them, so that no crash can hide
// garbage from the collector. Sums do the opposite, so that no crash can hide a pointer.
func (b *blobs) commit(rows []Row, freed map[uint64]entries, emptied []Row) error {
	grown, err := b.writer.sync()
	if err != nil {
		return fmt.Errorf("store: sync blob file: %w", err)
	}
	var before, after []Row
	b.mu.Lock()
	for id, gone := range freed {
		if f := b.files[id]; f != nil {
			f.live, f.stuck = max(f.live-gone.bytes, 0), false
			f.changes++
			before = append(before, f.usageRow())
		}
	}
	for _, g := range grown {
		without, with := b.grow(g)
		before, after = g.file.appendSumRow(append(before, without)), append(after, with)
		if len(g.cuts) > 0 {
			after = append(after, g.file.extentsRow())
		}
	}
	for id, gone := range freed {
		if f := b.files[id]; f != nil {
			f.sum -= gone.sum
			after = f.appendSumRow(after)
		}
	}
	rows = slices.Concat(before, rows, after, emptied)
	if invariant.Enabled {
		b.checkPointers(rows)
	}
	if len(b.files) > 0 {
		b.heads.use()
	}
	b.mu.Unlock()
	err = b.table.Apply(rows)
	b.heads.follow(rows, err)
	return err
}

// grow accounts for synced entries, and returns the file's row without and with their live bytes. The caller holds mu.
func (b *blobs) grow(g growth) (without, with Row) {
	f := g.file
	b.files[f.id] = f
	f.size, f.sum, f.cuts = f.size+g.bytes, f.sum+g.sum, append(f.cuts, g.cuts...)
	f.expiries.merge(g.expiries)
	without = f.usageRow()
	f.live += g.bytes
	return without, f.usageRow()
}

// applyRows writes a batch of the log to the table.
func (s *Store) applyRows(rows []Row) error {
	s.applyMu.Lock()
	defer s.applyMu.Unlock()
	return s.blobs.apply(rows)
}
