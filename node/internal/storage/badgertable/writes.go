package badgertable

import (
	"sync/atomic"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/y"
)

// recentWrites tells which keys may have a version in a memtable, where only Badger can find it.
type recentWrites struct {
	// versions has, by the hash of a key, the last transaction that wrote such a key.
	versions []atomic.Uint64
	// unknown is the last transaction of earlier runs, whose keys are not in versions.
	unknown uint64
	pending []uint32 // the writer's: the hashes of the keys that it has written since its last commit
}

// newRecentWrites has about seven slots for each small row of a memtable.
func newRecentWrites(db *badger.DB) *recentWrites {
	return &recentWrites{versions: make([]atomic.Uint64, db.Opts().MemTableSize/32), unknown: db.MaxVersion()}
}

func (w *recentWrites) slot(hash uint32) *atomic.Uint64 {
	return &w.versions[hash%uint32(len(w.versions))]
}

// since reports whether a key with that hash may have been written after version.
func (w *recentWrites) since(hash uint32, version uint64) bool {
	return w.unknown > version || w.slot(hash).Load() > version
}

// add notes a key of the transaction that is being filled.
func (w *recentWrites) add(key []byte) { w.pending = append(w.pending, y.Hash(key)) }

// committed gives the keys that were added the version of their transaction.
func (w *recentWrites) committed(version uint64) {
	for _, hash := range w.pending {
		w.slot(hash).Store(version)
	}
	w.pending = w.pending[:0]
}
