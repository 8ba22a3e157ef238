package badgertable

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/dgraph-io/badger/v4"
)

// Badger cuts a damaged log of a memtable without a word, and what a failed sync has not written may be missing from
// one. The store's own log has let go of those rows by then. So each transaction has a number, and a row that says it:
// the last ones are there without gaps, or the table is damaged.
const (
	spaceNumber = 'n'
	// numbered is how many of the last transactions have their rows; older ones are written over. What a cut log has
	// lost goes up to its end, so it is found while the memtables behind it, three at most, have fewer transactions.
	// Full ones have seven or more, and small ones are rare.
	numbered = 4096
)

// begin opens a transaction, which has its number as its first row.
func (w *badgerWriter) begin() error {
	w.t.awaitBaseLevel(w.db)
	w.txn, w.rows, w.bytes = w.db.NewTransaction(true), 0, 0
	n := w.t.last + 1
	return w.set(badger.NewEntry(numberKey(n), binary.BigEndian.AppendUint64(nil, n)))
}

func numberKey(n uint64) []byte {
	return binary.BigEndian.AppendUint16([]byte{spaceNumber}, uint16(n%numbered))
}

// checkNumbers finds the number of the last transaction. The error wraps ErrDamaged when one before it is missing. A
// table of a build that did not count has none, and what such a build writes to this one is not counted.
func (t *Table) checkNumbers() error {
	have := map[uint64]bool{}
	err := t.Scan([]byte{spaceNumber}, []byte{spaceNumber + 1}, func(_, value []byte) error {
		if len(value) != 8 {
			return errors.New("a transaction number is damaged")
		}
		n := binary.BigEndian.Uint64(value)
		have[n], t.last = true, max(t.last, n)
		return nil
	})
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	for n := t.last; n > 0 && n+numbered > t.last; n-- {
		if !have[n] && !t.mayHaveLost(numberKey(n)) {
			return fmt.Errorf("%w: transaction %d is missing, but transaction %d exists", ErrDamaged, n, t.last)
		}
	}
	return nil
}
