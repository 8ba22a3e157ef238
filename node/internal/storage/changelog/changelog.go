// Package changelog lists a replica's writes and purges since the newest snapshot, by partition. It continues the
// change index on the disk, so that a snapshot finds the changed keys however many there are.
//
// Nothing here is synced, and any entry may be dropped. A reader undoes entries until a leaf has an earlier sum, and
// does not reach that sum if one is missing (../../replication/repair/DESIGN.md, "Change index").
package changelog

import (
	"encoding/binary"
	"io"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/sliced"
)

// File holds a range of the log. Closing it frees its space.
type File interface {
	sliced.File
	io.ReaderAt
}

// Options of New. All are required.
type Options struct {
	Partitions int
	// MemoryBytes bounds the entries that are not yet in a file. They are written once they take half of that.
	MemoryBytes int64
	// DiskBytes bounds the files, given their present size. The oldest is dropped first.
	DiskBytes func(size int64) int64
	// Since returns the time from which entries are needed, or zero if all are.
	Since func() time.Time
	Now   func() time.Time
	// Create returns the file for the range that begins at start.
	Create func(start int64) (File, error)
	Logger *slog.Logger
}

// Entry is one write or purge.
type Entry struct {
	Key           []byte
	Leaf          uint8
	Before, After uint64 // the key's terms; 0 if it is absent
	Holds         uint32 // before the write
}

// Log is safe for concurrent use.
type Log struct {
	o     Options
	parts []partition
	used  atomic.Int64  // capacity of all buffers
	wake  chan struct{} // capacity 1

	mu    sync.Mutex
	files []*file // oldest first; only Run changes them
	end   int64   // of the sequence of runs; Run's own
}

// partition has the newest entries of a partition, and the place of the run before them.
type partition struct {
	mu      sync.Mutex
	count   uint64 // of all entries that were added
	entries []byte // only appended to, because readers share it
	last    place
}

// New returns an empty log. It keeps entries only in memory until Run is called.
func New(o Options) *Log {
	return &Log{o: o, parts: make([]partition, o.Partitions), wake: make(chan struct{}, 1)}
}

// An entry is: key length 1 | leaf 1 | term before 8 | term after 8 | holds 4 | key.
const entryHead = 22

// Size returns the bytes that e takes in the log.
func (e Entry) Size() int { return entryHead + len(e.Key) }

// Add appends an entry to p. It does not block, and drops the entry while the disk is behind.
func (l *Log) Add(p ring.Partition, e Entry) {
	part := &l.parts[p]
	part.mu.Lock()
	defer part.mu.Unlock()
	if need := len(part.entries) + entryHead + len(e.Key); need > cap(part.entries) && !l.grow(part, need) {
		return
	}
	b := append(part.entries, byte(len(e.Key)), e.Leaf)
	b = binary.LittleEndian.AppendUint64(b, e.Before)
	b = binary.LittleEndian.AppendUint64(b, e.After)
	b = binary.LittleEndian.AppendUint32(b, e.Holds)
	part.entries = append(b, e.Key...)
	part.count++
}

// grow makes room for need bytes in a locked partition, if the memory allows it.
func (l *Log) grow(part *partition, need int) bool {
	size := need + need/2
	used := l.used.Load() + int64(size-cap(part.entries))
	if used > l.o.MemoryBytes/2 {
		select {
		case l.wake <- struct{}{}:
		default:
		}
	}
	if used > l.o.MemoryBytes {
		return false
	}
	l.replace(part, append(make([]byte, 0, size), part.entries...))
	return true
}

func (l *Log) replace(part *partition, entries []byte) {
	l.used.Add(int64(cap(entries) - cap(part.entries)))
	part.entries = entries
}

// Count returns how many entries have been added to p. It is the number of the next one.
func (l *Log) Count(p ring.Partition) uint64 {
	part := &l.parts[p]
	part.mu.Lock()
	defer part.mu.Unlock()
	return part.count
}

// Undo calls yield with the entries of p and their numbers, newest first, until it returns false. It ends early where
// entries were dropped from the disk or cannot be read. The key is valid until yield returns. Undo reads the disk.
func (l *Log) Undo(p ring.Partition, yield func(number uint64, e Entry) bool) {
	part := &l.parts[p]
	part.mu.Lock()
	entries, number, next := part.entries, part.count, part.last
	part.mu.Unlock()
	var starts []int
	var r runReader
	for ok := true; ok; entries, next, ok = r.read(l, next) {
		starts = starts[:0]
		for at := 0; at < len(entries); at += entryHead + int(entries[at]) {
			starts = append(starts, at)
		}
		for _, at := range slices.Backward(starts) {
			number--
			if !yield(number, parseEntry(entries[at:])) {
				return
			}
		}
	}
}

func parseEntry(b []byte) Entry {
	return Entry{
		Key: b[entryHead:][:b[0]], Leaf: b[1], Before: binary.LittleEndian.Uint64(b[2:]),
		After: binary.LittleEndian.Uint64(b[10:]), Holds: binary.LittleEndian.Uint32(b[18:]),
	}
}
