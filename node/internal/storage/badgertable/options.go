// Package badgertable implements the store's table on Badger. It is the only package that knows Badger's internals;
// DESIGN.md lists each assumption with the test that guards it.
package badgertable

import (
	"errors"
	"log/slog"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/options"
)

var (
	// ErrClosed is store.ErrClosed.
	ErrClosed = errors.New("store: closed")
	// ErrDamaged is store.ErrDamaged.
	ErrDamaged = errors.New("store: table damaged")
	// ErrDirectory means that Open could not list or create the table's directory.
	ErrDirectory = errors.New("store: table directory")
	// ErrStopped ends work that its caller no longer wants.
	ErrStopped = errors.New("store: compaction stopped")
)

// Row is one key and value of a table, or the removal of a key.
type Row struct {
	Key, Value []byte
	// Delete removes the key, if it is there. Value is nil.
	Delete bool
	// present spares a deletion the lookup: the table is known to have the key.
	present bool
}

// DeletePresent returns the removal of a key that the table is known to have.
func DeletePresent(key []byte) Row { return Row{Key: key, Delete: true, present: true} }

// Options of Open. Most are the store's options of the same names, and there are no defaults.
type Options struct {
	// Dir is the data directory, in which the table has a directory of its own.
	Dir    string
	Logger *slog.Logger

	TableMemoryBytes, MemTableBytes, BlockCacheBytes int64
	MemTables                                        int

	// CheckDescriptors returns an error unless the process has enough free file descriptors for a write. It may be nil.
	CheckDescriptors func() error
	// Patient reports whether an error is a shortage of descriptors that is worth waiting for, and pauses if so. It may
	// be nil.
	Patient func(error) bool

	// OnlyCopy reports whether no other node has the records. It may be nil.
	OnlyCopy func() bool

	// These are set by Open.
	failure  *failure
	salvager *salvager
}

func (o *Options) patient(err error) bool { return o.Patient != nil && o.Patient(err) }

// retry repeats op, unless it is nil, while it fails for lack of descriptors.
func (o *Options) retry(op func() error) error {
	for op != nil {
		if err := op(); !o.patient(err) {
			return err
		}
	}
	return nil
}

// cachedTableBytes is the size up to which the table is assumed to fit into the page cache.
func (o *Options) cachedTableBytes() int64 { return o.TableMemoryBytes / 2 }

// pieceLen is part of the format: it must not depend on the memory budget. Only tests have smaller memtables.
func pieceLen(bo badger.Options) int {
	if bo.MemTableSize >= minMemTable {
		return 512 << 10
	}
	return int(bo.ValueThreshold) / 2
}

func badgerOptions(dir string, o *Options) badger.Options {
	bo := badger.DefaultOptions(dir).
		WithLogger(badgerLogger{log: o.Logger}).
		WithMetricsEnabled(false).
		WithDetectConflicts(false).
		WithNumVersionsToKeep(1).
		WithSyncWrites(false).
		WithMemTableSize(o.MemTableBytes).
		WithNumMemtables(o.MemTables).
		WithNumCompactors(2).
		WithBaseTableSize(tableFileBytes(o.TableMemoryBytes)).
		WithNumLevelZeroTables(o.level0Tables()).
		WithNumLevelZeroTablesStall(o.level0Tables() + level0Slack).
		// A compaction rewrites up to this many bytes for each new one. With less, level 1 of a large table would
		// outgrow the disk reserve, because the number of levels is fixed.
		WithLevelSizeMultiplier(6).
		WithBaseLevelSize(o.baseLevelBytes()).
		// Each new key is looked up first, and a false positive may read the disk.
		WithBloomFalsePositive(0.001).
		WithValueLogFileSize(1 << 20).
		WithCompression(options.None).
		WithBlockCacheSize(o.BlockCacheBytes).
		WithIndexCacheSize(0).
		// Badger then returns no row of a damaged block, and copies none. But it reports no error either, so lookups
		// and scans verify their blocks themselves, and the rows that a compaction reads are counted.
		WithChecksumVerificationMode(options.OnBlockRead)
	bo.TableSizeMultiplier = 1
	// A transaction holds at most 15 % of a memtable, and a value must fit into one.
	if o.MemTableBytes >= minMemTable {
		return bo.WithValueThreshold(min(1<<20, o.MemTableBytes/7))
	}
	return bo.WithValueThreshold(o.MemTableBytes / 10)
}
