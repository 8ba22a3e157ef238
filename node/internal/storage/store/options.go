package store

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"time"

	"kai/node/internal/storage/badgertable"
	"kai/node/internal/storage/basefile"
	"kai/node/record"
)

// Options of Open. The logger and all functions are required. Other zero fields get the defaults written beside them.
type Options struct {
	// Dir is the data directory. Needed unless both Disk and Table are given.
	Dir string
	// Disk holds the commit log, the blob files and the base files; default: Dir/log, Dir/blobs and Dir/base.
	// A given Disk is not closed by Close.
	Disk Disk
	// Table holds the records; default: Badger in Dir/table. A given Table is not closed by Close.
	Table Table
	// Logger gets life cycle and failures.
	Logger *slog.Logger

	// Interval acknowledges writes once they are written, and syncs the log every SyncInterval
	// (default 100 ms). Otherwise every write is synced before it is acknowledged.
	Interval     bool
	SyncInterval time.Duration
	// MarkAfter, unless zero, is how long the log may be idle before a batch is added that proves the last one complete.
	// It has no effect with Interval.
	MarkAfter time.Duration
	// BatchBegin is called before the writers of a committed batch are told, BatchEnd after it: the
	// place to send on what they answered. On the committer's goroutine; they must not block.
	BatchBegin, BatchEnd func()
	// Alone tells whether this node has no peers: see pacer. It must not block.
	Alone func() bool
	// Pace charges bytes of background work to the latency budget, and returns how long to wait.
	Pace func(bytes int) time.Duration
	// BootID names this start of the machine (/proc/sys/kernel/random/boot_id). Empty: not known; any
	// unclean stop then counts as one of the machine.
	BootID string

	// MaxRecordBytes bounds one encoded record; default 1 MiB and record.Overhead.
	MaxRecordBytes int
	// CacheBytes of memory for the record cache; 0: none. Its index comes on top (some 30 bytes a record).
	CacheBytes int64
	// IndexBytes of the table's indexes and filters are kept in memory, once the table has outgrown the page cache.
	// What they take is deducted from CacheBytes, of which it should be a part; 0: none.
	IndexBytes int64
	// OverlayBytes bounds the log entries that are committed but not yet in the table; default
	// 64 MiB. More memory, longer replay after a crash, fewer writes to the table when keys repeat.
	// Commits wait while it and the headroom are full.
	OverlayBytes int64
	// HeadroomBytes may be committed beyond OverlayBytes, while Backlogged asks bulk writers to wait; default 0.
	HeadroomBytes int64
	// QueueBytes and QueueEntries bound what is staged and not yet committed; default a quarter of
	// OverlayBytes, and 65,536.
	// Beyond, Put answers ErrBusy. One entry may exceed QueueBytes.
	QueueBytes   int64
	QueueEntries int
	// SegmentBytes is the size of a log segment; default 16 MiB. One that begins with a larger record is as long as that needs,
	// which is slower: it should be twice what is usual.
	SegmentBytes int64
	// ReserveBytes of free disk space below which Put answers ErrFull, and below three quarters of
	// which Purge does; default: computed from the sizes below, such that those three quarters are
	// for what the table may still have to write. Negative: no check.
	ReserveBytes int64

	// TableMemoryBytes sizes Badger's memtables and table builders, which live on the Go heap; default 256 MiB, at
	// least MinTableMemoryBytes.
	TableMemoryBytes int64
	// MemTableBytes and MemTables are Badger's; default 4 to 16 MiB, by TableMemoryBytes, and 2.
	MemTableBytes int64
	MemTables     int
	// VerifyEvery is how often the whole table is read and checked while running, restarts or not; default a day,
	// negative: never.
	VerifyEvery time.Duration
	// BlockCacheBytes is for Badger's blocks; default 0: the page cache and the record cache do it.
	BlockCacheBytes int64

	// BlobBytes is the length from which an encoded record is large. By default that is 4 KiB, or 512 bytes if the
	// record is written together with enough others of its partition.
	BlobBytes int
	// Bases says when incoming partitions go to base files.
	Bases basefile.Policy

	// chunkBytes is the unit of the overlay; tests make it small.
	chunkBytes int
	// runBytes is the mean run from which medium records go to blob files; 0 if BlobBytes is given.
	runBytes int64
	// fds is set by Open, unless Disk and Table are given.
	fds *descriptors
}

func (o *Options) fill() error {
	if o.Dir == "" && (o.Disk == nil || o.Table == nil) {
		return errors.New("store: Options.Dir is empty")
	}
	def(&o.SyncInterval, 100*time.Millisecond)
	def(&o.MaxRecordBytes, 1<<20+record.Overhead)
	def(&o.OverlayBytes, 64<<20)
	def(&o.QueueBytes, o.OverlayBytes/4)
	def(&o.QueueEntries, 1<<16)
	def(&o.SegmentBytes, 16<<20)
	o.SegmentBytes = (o.SegmentBytes + 4095) &^ 4095
	if longest := o.SegmentBytes + int64(entrySize(record.MaxInternalKey, o.MaxRecordBytes)); longest > math.MaxUint32 {
		return fmt.Errorf("store: Options.SegmentBytes and MaxRecordBytes make segments of %d bytes, over 4 GiB", longest)
	}
	def(&o.TableMemoryBytes, 256<<20)
	def(&o.MemTableBytes, badgertable.MemTableBytes(o.TableMemoryBytes))
	def(&o.MemTables, 2)
	if o.BlobBytes == 0 {
		o.BlobBytes, o.runBytes = 512, defaultRunBytes
	}
	def(&o.Bases.MinBytes, 32<<10)
	def(&o.Bases.FileBytes, int(min(max(o.TableMemoryBytes/32, 1<<20), 32<<20)))
	def(&o.VerifyEvery, 24*time.Hour)
	// What may come after the guards shut: the overlay and the queue into memtables (each a log and,
	// flushed, a table file), a compaction beside them, and the two segments being made. A third of
	// that on top is what purges may use before they have made room, and records larger than a segment, of which
	// two may come before free space is looked at again.
	pending, memTables := o.OverlayBytes+o.HeadroomBytes+o.QueueBytes, int64(o.MemTables+2)*o.MemTableBytes
	last := pending + memTables + max(pending+3*memTables, o.compactionBytes()) + 2*o.SegmentBytes
	def(&o.ReserveBytes, last+last/3)
	def(&o.chunkBytes, int(min(1<<20, max(o.OverlayBytes/32, 4<<10))))
	return nil
}

// baseRecordBytes is the length from which a record is too large for a base file. Base files are never compacted, so
// they can hold larger records than the table. That spares a move the log, and the second copy of each value.
func (o *Options) baseRecordBytes() int { return 8 * o.BlobBytes }

// lastReserve is the free space below which purges, too, are refused.
func (o *Options) lastReserve() int64 { return o.ReserveBytes / 4 * 3 }

func def[T int | int64 | time.Duration](field *T, value T) {
	if *field == 0 {
		*field = value
	}
}
