package badgertable

import (
	"math/bits"
	"os"
	"path/filepath"
)

const (
	// MinTableMemoryBytes is the least Options.TableMemoryBytes that has an effect.
	MinTableMemoryBytes = 64 << 20

	// A start replays memtable logs into memtables of at most this size, also after a rollback to the previous release.
	minMemTable, maxMemTable = 4 << 20, 16 << 20
	// Each table file takes a descriptor and a memory map, so files grow with the budget.
	minTableFile, maxTableFile = 1 << 20, 32 << 20
)

// MemTableBytes is the size of a memtable within a budget. Four memtables may exist, each with an arena of 1.3 times
// that size, and Badger pools the buffers of the builders that flush them.
func MemTableBytes(budget int64) int64 {
	return min(max(floorPowerOfTwo(budget/16), minMemTable), maxMemTable)
}

// tableFileBytes is the size of table files within a budget. Badger builds about a dozen at once, each in a buffer of
// twice that size. It pools eight buffers, each of which may have grown to hold a memtable.
func tableFileBytes(budget int64) int64 {
	return min(max(floorPowerOfTwo(budget/64), minTableFile), maxTableFile)
}

func floorPowerOfTwo(n int64) int64 { return 1 << bits.Len64(uint64(max(n, 1))) >> 1 }

// flushOversizedLogs flushes the memtable logs that a crashed process left in dir, if Badger could not open with them.
// It exits if a log does not fit into its memtable. And with more logs than it can queue, it may wait for a compaction,
// which waits for Open.
func flushOversizedLogs(dir string, o Options) error {
	files, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	logs, size := 0, o.MemTableBytes
	for _, f := range files {
		if filepath.Ext(f.Name()) != ".mem" {
			continue
		}
		info, err := f.Info()
		if err != nil {
			return err
		}
		// Badger creates a log at twice the size of its memtable, and truncates it on replay.
		if logs++; o.MemTableBytes >= minMemTable && info.Size() != 2*o.MemTableBytes {
			size = max(size, maxMemTable)
		}
	}
	if size == o.MemTableBytes && logs <= o.MemTables+1 {
		return nil
	}
	o.MemTableBytes, o.MemTables = size, max(o.MemTables, logs)
	t, err := openBadger(dir, o)
	if err != nil {
		return err
	}
	return t.Close()
}
