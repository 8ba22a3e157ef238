package badgertable

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"time"

	"github.com/dgraph-io/badger/v4"
)

// failure is the first error after which the table can no longer be compacted.
type failure struct {
	once sync.Once
	err  error
	done chan struct{}
}

func (f *failure) set(err error) {
	f.once.Do(func() {
		f.err = withoutKeys(err)
		close(f.done)
	})
}

func (f *failure) get() error {
	select {
	case <-f.done:
		return f.err
	default:
		return nil
	}
}

// Failed is closed when work in the background has failed for good. The table has lost nothing by that. It can still be
// read, and takes writes until they would need a compaction.
func (t *Table) Failed() <-chan struct{} { return t.opts.failure.done }

// Failure says why Failed was closed, or is nil. It wraps record.ErrCorrupt if a file is damaged.
func (t *Table) Failure() error { return t.opts.failure.get() }

// await returns the result of work that may never end once the table has failed. It then waits only briefly.
func (f *failure) await(result <-chan error) error {
	select {
	case err := <-result:
		return err
	case <-f.done:
	}
	select {
	case err := <-result:
		return err
	case <-time.After(closeWait):
		return f.err
	}
}

// refuse reports that the disk has refused a write, which will be retried.
func (db *database) refuse(err error) {
	select {
	case db.refused <- err:
	default:
	}
}

// removeFlushedLog removes a memtable's log that Badger has failed to delete. The next start would replay it, and bring
// back the rows whose deletion a compaction has completed by then.
func (db *database) removeFlushedLog(name string) {
	_ = os.Remove(name) // the result that counts is that of Stat
	info, err := os.Stat(name)
	if errors.Is(err, fs.ErrNotExist) || err == nil && info.Size() == 0 {
		return
	}
	db.opts.failure.set(fmt.Errorf("cannot remove or empty %s, the log of a flushed memtable", name))
}

// unusable returns an error once Badger has failed to create a memtable. Any read or write of it would panic.
func (db *database) unusable() error {
	if err := db.noMemTable.Load(); err != nil {
		return *err
	}
	return nil
}

// panicked is the function of that name, but does not take the lack of a memtable for damage.
func (db *database) panicked(cause any) error {
	if cause == nil {
		return nil
	}
	return cmp.Or(db.unusable(), panicked(cause))
}

// discard ends a transaction that may have an iterator. If that has panicked for lack of a memtable, so would Discard.
func (db *database) discard(txn *badger.Txn) {
	if db.unusable() == nil {
		txn.Discard()
	}
}
