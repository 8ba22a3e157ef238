package badgertable

import (
	"bytes"
	"errors"
	"math"
	"runtime/debug"

	"github.com/dgraph-io/badger/v4"
)

// Scan implements store.Table. Badger's prefetching of values is off: it reduces the rate to a third.
func (t *Table) Scan(from, to []byte, fn func(key, value []byte) error) error {
	db := t.use()
	defer db.release()
	if t.closed.Load() {
		return ErrClosed // Badger would panic
	}
	t.torn.RLock()
	txn := db.NewTransaction(false)
	t.torn.RUnlock()
	defer db.discard(txn)
	s := tableScan{t: t, db: db, txn: txn, from: from, to: to}
	defer func() {
		if s.it != nil {
			s.it.Close()
		}
	}()
	for !t.closed.Load() { // Close waits only briefly, and the caller may have given up
		if found, err := s.next(); !found || err != nil {
			return err
		}
		if err := fn(s.key, s.value); err != nil {
			return err
		}
	}
	return ErrClosed
}

// tableScan is the state of one Scan.
type tableScan struct {
	t          *Table
	db         *database
	txn        *badger.Txn
	it         *badger.Iterator // nil before the first row
	from, to   []byte
	ahead      *readAhead
	key, value []byte
}

// next moves to the next live row. The caller's function runs outside, so that only Badger's panics are caught.
func (s *tableScan) next() (found bool, err error) {
	was := debug.SetPanicOnFault(true)
	defer func() {
		debug.SetPanicOnFault(was)
		if failure := s.db.panicked(recover()); failure != nil {
			found, err = false, failure
		}
	}()
	if s.it != nil {
		s.it.Next()
	} else {
		// Without AllVersions the iterator looks for the next live row, through all deleted partitions behind the
		// range.
		s.it = s.txn.NewIterator(badger.IteratorOptions{AllVersions: true, Prefix: s.space()})
		s.ahead = newReadAhead(s.db, s.db.latestFiles(), s.from, s.to)
		if err := s.ahead.reach(s.from); err != nil {
			return false, err
		}
		s.it.Seek(s.from)
	}
	for ; s.it.Valid(); s.it.Next() {
		item := s.it.Item()
		key := item.Key()
		if bytes.Compare(key, s.to) >= 0 {
			break
		}
		if bytes.Equal(key, s.key) { // an older version
			continue
		}
		if err := s.ahead.reach(key); err != nil {
			return false, err
		}
		if s.key = append(s.key[:0], key...); !item.IsDeletedOrExpired() {
			s.value, err = s.t.value(s.value[:0], s.txn, item)
			if errors.Is(err, errPieces) {
				return true, nil // the empty value fails its reader's checksum, and the scan can go on
			}
			return err == nil, damage(err)
		}
	}
	return false, s.ahead.reach(s.to) // a damaged block looks like the end of its file
}

// space returns the first byte of the scan's keys if they all have the same, or nil. It keeps the scans of a start out
// of the records, where they could meet an unreadable sector.
func (s *tableScan) space() []byte {
	if len(s.from) > 0 && s.from[0] < math.MaxUint8 && bytes.Compare(s.to, []byte{s.from[0] + 1}) <= 0 {
		return s.from[:1]
	}
	return nil
}
