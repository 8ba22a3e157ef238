package badgertable

import (
	"runtime/debug"
	"sync/atomic"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/y"
)

// recentWrites tells which keys may have a version in a memtable, where only Badger can find it.
type recentWrites struct {
	// versions has, by the hash of a key, the last transaction that wrote such a key.
	versions []atomic.Uint64
	// unknown is the last transaction whose keys are not in versions.
	unknown atomic.Uint64
	noted   uint64 // the writer's: the last transaction that note has seen
}

// newRecentWrites has about seven slots for each small row of a memtable.
func newRecentWrites(db *badger.DB) *recentWrites {
	w := &recentWrites{versions: make([]atomic.Uint64, db.Opts().MemTableSize/32), noted: db.MaxVersion()}
	w.unknown.Store(w.noted)
	return w
}

func (w *recentWrites) slot(hash uint32) *atomic.Uint64 {
	return &w.versions[hash%uint32(len(w.versions))]
}

// since reports whether a key with that hash may have been written after version.
func (w *recentWrites) since(hash uint32, version uint64) bool {
	return w.unknown.Load() > version || w.slot(hash).Load() > version
}

// note records the keys that txn sees and the last call did not. Badger skips the files that have none of them.
func (w *recentWrites) note(txn *badger.Txn) {
	version := txn.ReadTs()
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if recover() != nil {
			w.unknown.Store(version)
		}
		w.noted = version
	}()
	it := txn.NewIterator(badger.IteratorOptions{AllVersions: true, SinceTs: w.noted})
	defer it.Close()
	for it.Rewind(); it.Valid(); it.Next() {
		w.slot(y.Hash(it.Item().Key())).Store(version)
	}
}
