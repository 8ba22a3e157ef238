package badgertable

import (
	"encoding/binary"
	"errors"
	"fmt"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/y"

	"kai/node/internal/storage/sliced"
	"kai/node/record"
)

// Table is a store.Table in Badger. Values longer than pieceLen are kept in pieces, so that nothing
// ever goes to Badger's value log (DESIGN.md).
type Table struct {
	opts     Options
	db       *database
	pieceLen int
	// pieces is set once a value was written in pieces. Only then must Apply look for old ones.
	pieces  bool
	last    uint64 // number of the last transaction
	written bool   // Apply has been called since Open
	// torn is held while values in pieces are written, which may take several transactions. No scan begins meanwhile.
	torn   sync.RWMutex
	closed atomic.Bool

	// slices is the size of transactions. since measures their syncs.
	slices sliced.Sizer
	since  func(time.Time) time.Duration
}

// database is an open Badger.
type database struct {
	*badger.DB
	dir   string
	opts  *Options
	users atomic.Int64

	manifest    *manifest
	compactions compactions
	turns       *fileTurns
	// refused has the error when the disk has refused a flush or the manifest. That is retried each second, forever.
	refused    chan error
	noMemTable atomic.Pointer[error]
	step       atomic.Pointer[func()] // called before each step of flatten
	closing    atomic.Bool

	blocks fileLister
	writes *recentWrites
	shared atomic.Pointer[view] // nil before the first commit
}

// use returns the database, and keeps it open until release.
func (t *Table) use() *database {
	t.db.users.Add(1)
	return t.db
}

func (db *database) release() { db.users.Add(-1) }

const (
	// metaPieces is the user meta of a row whose value is the length of a value in pieces.
	metaPieces  = 1
	spacePieces = 'p'
	// piecesKey is there as soon as any value was written in pieces.
	piecesKey = "spieces"
)

// Level is one level of the table.
type Level struct {
	Level, Tables int
	Bytes         int64
	Score         float64
}

// Levels returns the table's levels.
func (t *Table) Levels() (all []Level) {
	db := t.use()
	defer db.release()
	for _, l := range db.Levels() {
		all = append(all, Level{l.Level, l.NumTables, l.Size, l.Score})
	}
	return all
}

// Get implements store.Table. It searches the files itself, because Badger takes a damaged block for an empty one.
func (t *Table) Get(dst, key []byte) (value []byte, found bool, err error) {
	db := t.use()
	defer db.release()
	if t.closed.Load() {
		return dst, false, ErrClosed
	}
	value, found, err = db.readFiles(db.currentFiles(), dst, key)
	if db.closing.Load() { // the list may have been emptied
		return dst, false, ErrClosed
	}
	if err == nil {
		return value, found, nil
	}
	if errors.Is(err, errAskBadger) {
		return t.askBadger(db, dst, key, 0)
	}
	if unread, ok := errors.AsType[*unreadFile](err); ok { // a row that is newer than the file replaces what that has
		if value, found, _ := t.askBadger(db, dst, key, unread.newest); found {
			return value, true, nil
		}
	}
	return dst, false, err
}

// askBadger is Badger's own lookup. A row counts only if its version is above after.
func (t *Table) askBadger(db *database, dst, key []byte, after uint64) (value []byte, found bool, err error) {
	view := db.view()
	defer view.release()
	txn := view.txn
	was := debug.SetPanicOnFault(true)
	defer func() {
		debug.SetPanicOnFault(was)
		if err2 := db.panicked(recover()); err2 != nil {
			value, found, err = dst, false, err2
		}
	}()
	item, err := txn.Get(key)
	if errors.Is(err, badger.ErrKeyNotFound) || err == nil && item.Version() <= after {
		return dst, false, nil
	}
	if err != nil {
		return dst, false, damage(err)
	}
	value, err = t.value(dst, txn, item)
	return value, err == nil, damage(err)
}

// damage marks Badger's checksum errors as what they are to the caller.
func damage(err error) error {
	err = withoutKeys(err)
	if err != nil && strings.Contains(err.Error(), y.ErrChecksumMismatch.Error()) { // Badger wraps only the text
		return fmt.Errorf("%w: %w", record.ErrCorrupt, err)
	}
	return err
}

func isDamage(err error) bool { return errors.Is(damage(err), record.ErrCorrupt) }

// panicked turns Badger's panic over damaged bytes into an error. Badger holds no lock while it reads blocks, so it can
// continue. Files are mapped, so an unreadable sector raises SIGBUS, which readers turn into a panic (SetPanicOnFault).
func panicked(cause any) error {
	if cause == nil {
		return nil
	}
	if _, ok := cause.(interface{ Addr() uintptr }); ok {
		return fmt.Errorf("%w: the disk cannot read a part of the table", record.ErrCorrupt)
	}
	return fmt.Errorf("%w: reading the table: %s", record.ErrCorrupt, hideKeys(fmt.Sprint(cause)))
}

// value appends the value of an item, put together from its pieces if need be.
func (t *Table) value(dst []byte, txn *badger.Txn, item *badger.Item) ([]byte, error) {
	if item.UserMeta()&metaPieces == 0 {
		err := item.Value(func(v []byte) error {
			dst = append(dst, v...)
			return nil
		})
		return dst, err
	}
	length, err := piecesLen(item)
	if err != nil {
		return dst, err
	}
	start := len(dst)
	for i := range t.count(length) {
		piece, err := txn.Get(pieceKey(item.Key(), i))
		if errors.Is(err, badger.ErrKeyNotFound) {
			return dst[:start], fmt.Errorf("%w: piece %d is missing", errPieces, i)
		}
		if err == nil {
			err = piece.Value(func(v []byte) error {
				dst = append(dst, v...)
				return nil
			})
		}
		if err != nil {
			return dst[:start], err
		}
	}
	if len(dst)-start != length {
		return dst[:start], fmt.Errorf("%w: its pieces have the wrong length", errPieces)
	}
	return dst, nil
}

var errPieces = fmt.Errorf("%w: a split value is incomplete", record.ErrCorrupt)

func (t *Table) count(length int) int { return (length + t.pieceLen - 1) / t.pieceLen }

func piecesLen(item *badger.Item) (n int, err error) {
	err = item.Value(func(v []byte) error {
		if len(v) != 8 {
			return fmt.Errorf("%w: invalid header of a split value", record.ErrCorrupt)
		}
		n = int(binary.LittleEndian.Uint64(v))
		return nil
	})
	return n, err
}

// piecePrefixLen is what a piece's key has besides the row's.
const piecePrefixLen = 3 + 4

// pieceKey: the length of the key keeps the pieces of one key apart from another's.
func pieceKey(key []byte, i int) []byte {
	k := append([]byte{spacePieces, byte(len(key) >> 8), byte(len(key))}, key...)
	return binary.BigEndian.AppendUint32(k, uint32(i))
}

// Close and Apply give up after the disk has refused so many flushes, one a second.
const (
	closeTries = 3
	closeWait  = 3 * time.Second
	applyTries = 10
)

// Close implements store.Table. It waits briefly for readers, and then flushes. If the disk refuses that, it returns an
// error and the directory stays locked until the process ends. Nothing is lost, because Badger's logs have the rows.
func (t *Table) Close() error {
	db, done := t.db, make(chan error, 1)
	t.closed.Store(true)
	for began := time.Now(); db.users.Load() > 0 && time.Since(began) < closeWait; {
		time.Sleep(time.Millisecond)
	}
	db.share(nil)
	go func() { done <- db.Close() }()
	var err error
	for tries := 0; tries < closeTries; tries++ {
		select {
		case err = <-done:
			return closeError(err)
		case <-t.Failed(): // the flush may wait for room in level 0
			return closeError(t.opts.failure.await(done))
		case err = <-db.refused:
		}
	}
	return fmt.Errorf("store: close table: the final flush failed; the next start recovers it from the logs: %w", err)
}

func closeError(err error) error {
	if err != nil {
		return fmt.Errorf("store: close table: %w", err)
	}
	return nil
}
