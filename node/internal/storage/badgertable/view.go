package badgertable

import (
	"sync/atomic"

	"github.com/dgraph-io/badger/v4"
)

// view is a read-only transaction that lookups share. Beginning one for each lookup would wait for the commit in
// progress, and queue all lookups on one lock and one goroutine of Badger.
type view struct {
	txn  *badger.Txn
	refs atomic.Int64
}

func (db *database) newView() *view {
	v := &view{txn: db.NewTransaction(false)}
	v.refs.Store(1)
	return v
}

// view returns a view of every commit that has returned. The caller releases it.
func (db *database) view() *view {
	for {
		v := db.shared.Load()
		if v == nil {
			return db.newView()
		}
		if refs := v.refs.Load(); refs > 0 && v.refs.CompareAndSwap(refs, refs+1) {
			return v
		}
	}
}

func (v *view) release() {
	if v.refs.Add(-1) == 0 {
		v.txn.Discard()
	}
}

// share replaces the shared view. Only the writer may pass a view; anyone may pass nil.
func (db *database) share(v *view) {
	if v != nil {
		db.writes.committed(v.txn.ReadTs())
	}
	if old := db.shared.Swap(v); old != nil {
		old.release()
	}
}
