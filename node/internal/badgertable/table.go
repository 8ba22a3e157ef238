package badgertable

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/badger/v4/y"

	"kai/node/internal/lograte"
	"kai/node/record"
)

// Table is a store.Table in Badger. Values longer than pieceLen are kept in pieces, so that nothing
// ever goes to Badger's value log (DESIGN.md).
type Table struct {
	opts     Options
	current  atomic.Pointer[database]
	pieceLen int
	// pieces: there is, or was, a value in pieces; only then must Apply look for old ones.
	pieces bool
	last   uint64 // number of the last transaction
	// torn is held while values in pieces are written, which may take several transactions: a scan begins before or after.
	torn sync.RWMutex
	// closed: nobody is to begin to read.
	closed atomic.Bool
}

// database is a Badger in use. A table has one, and for a moment two, when one that was built takes the place of the other.
type database struct {
	*badger.DB
	dir   string
	users atomic.Int64
	// refused has the error when Badger could not bring a full memtable to the disk. It tries again each second, for ever.
	refused chan error
	step    *atomic.Pointer[func()] // called before each step of flatten
	blocks  fileLister
	writes  *recentWrites
	shared  atomic.Pointer[view] // nil before the first commit
}

// use returns the database that is current, and keeps it open until release.
func (t *Table) use() *database {
	for {
		db := t.current.Load()
		db.users.Add(1)
		if t.current.Load() == db {
			return db
		}
		db.release()
	}
}

func (db *database) release() { db.users.Add(-1) }

const (
	// metaPieces is the user meta of a row whose value is the length of a value in pieces.
	metaPieces  = 1
	spacePieces = 'p'
	// piecesKey is there as soon as any value was written in pieces.
	piecesKey = "spieces"
)

// Open opens or creates the table in o.Dir. Badger does not say which of its errors are damage, so an error may be
// damage even if it does not wrap ErrDamaged.
func Open(o Options) (*Table, error) {
	dir, err := tableDir(o.Dir)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	if err := checkAfterCrash(dir, o); err != nil {
		return nil, err
	}
	return openBadger(dir, o)
}

func openBadger(dir string, o Options) (*Table, error) {
	if err := removeEmpty(dir); err != nil {
		return nil, err
	}
	if err := errors.Join(syncManifest(dir), checkDiscardFile(dir)); err != nil {
		return nil, err
	}
	if err := flushLargerMemTables(dir, o); err != nil {
		return nil, err
	}
	refused, step := make(chan error, 1), new(atomic.Pointer[func()])
	logger := badgerLogger{log: o.Logger, refused: refused, step: step, said: new(lograte.Limiter)}
	if o.TableMemoryBytes < turnsBelow {
		logger.turns = &fileTurns{dir: dir, sync: (*os.File).Sync}
	}
	bo := badgerOptions(dir, &o).WithLogger(logger)
	if err := checkFiles(dir, bo, func(*table.Table) error { return nil }); err != nil {
		return nil, err
	}
	db, err := faultless(badger.Open, bo)
	if err != nil {
		return nil, err
	}
	t := &Table{opts: o, pieceLen: pieceLen(bo)}
	t.current.Store(&database{DB: db, dir: dir, refused: refused, step: step, writes: newRecentWrites(db)})
	_, t.pieces, err = t.Get(nil, []byte(piecesKey))
	if err == nil {
		err = t.checkNumbers()
	}
	if err != nil {
		return nil, errors.Join(err, t.current.Load().Close())
	}
	return t, nil
}

// faultless is open, which reads the logs of memtables on this goroutine: see panicked.
func faultless(open func(badger.Options) (*badger.DB, error), bo badger.Options) (db *badger.DB, err error) {
	was := debug.SetPanicOnFault(true)
	defer func() {
		debug.SetPanicOnFault(was)
		if err2 := panicked(recover()); err2 != nil {
			db, err = nil, err2
		}
	}()
	return open(bo)
}

// syncManifest: a process that was killed may have left the end of Badger's manifest in the page cache only. When Badger opens, it removes
// the table files which that says are compacted, and without it would miss them.
func syncManifest(dir string) error {
	f, err := os.OpenFile(filepath.Join(dir, badger.ManifestFilename), os.O_RDWR, 0)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close(), syncDir(dir))
}

// checkDiscardFile fails if Badger's file of statistics cannot be opened, because Badger would end the process.
func checkDiscardFile(dir string) error {
	f, err := os.OpenFile(filepath.Join(dir, "DISCARD"), os.O_RDWR, 0)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return f.Close()
}

// removeEmpty removes Badger's logs that hold nothing: a process was killed between making one and giving it its size. Badger gives
// them their size then, and refuses to open (its issue 2207).
func removeEmpty(dir string) error {
	files, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, f := range files {
		if ext := filepath.Ext(f.Name()); ext != ".mem" && ext != ".vlog" {
			continue
		}
		if info, err := f.Info(); err != nil {
			return err
		} else if info.Size() > 0 {
			continue
		}
		if err := os.Remove(filepath.Join(dir, f.Name())); err != nil {
			return err
		}
	}
	return nil
}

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

// Get implements store.Table.
func (t *Table) Get(dst, key []byte) (value []byte, found bool, err error) {
	db := t.use()
	defer db.release()
	if t.closed.Load() {
		return dst, false, ErrClosed
	}
	list := db.uncachedFiles(t.opts.cachedTableBytes())
	if list == nil {
		return t.askBadger(db, dst, key, 0)
	}
	value, found, err = db.readFiles(list, dst, key)
	if errors.Is(err, errAskBadger) {
		return t.askBadger(db, dst, key, 0)
	}
	if err != nil { // a row that is newer than the damaged file replaces what that has lost
		if value, found, _ := t.askBadger(db, dst, key, list.newest); found {
			return value, true, nil
		}
	}
	return value, found, err
}

// askBadger is Badger's own lookup. A row counts only if its version is above after.
func (t *Table) askBadger(db *database, dst, key []byte, after uint64) (value []byte, found bool, err error) {
	view := db.view()
	defer view.release()
	txn := view.txn
	was := debug.SetPanicOnFault(true)
	defer func() {
		debug.SetPanicOnFault(was)
		if err2 := panicked(recover()); err2 != nil {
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
	if errors.Is(err, y.ErrChecksumMismatch) || err != nil && strings.Contains(err.Error(), y.ErrChecksumMismatch.Error()) {
		return fmt.Errorf("%w: %w", record.ErrCorrupt, err)
	}
	return err
}

func isDamage(err error) bool { return errors.Is(damage(err), record.ErrCorrupt) }

// panicked turns the panic of a Badger that stumbles over damaged bytes into an error. It holds no
// lock while it reads blocks, so it can go on. A part of a file that the disk cannot read at all is a SIGBUS, since files
// are mapped: whoever reads them has it made a panic, too (SetPanicOnFault), or it would end the process.
func panicked(cause any) error {
	if cause == nil {
		return nil
	}
	if _, ok := cause.(interface{ Addr() uintptr }); ok {
		return fmt.Errorf("%w: the disk cannot read a part of the table", record.ErrCorrupt)
	}
	return fmt.Errorf("%w: reading the table: %v", record.ErrCorrupt, cause)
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
			return dst[:start], fmt.Errorf("%w: piece %d is missing", record.ErrCorrupt, i)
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
		return dst[:start], fmt.Errorf("%w: the pieces of a value have the wrong length", record.ErrCorrupt)
	}
	return dst, nil
}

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

// A disk may refuse so often, once a second, what a table that is closed has in memory, and one that is written to: for that there may
// be a passing reason, such as too many open files.
const (
	closeTries = 3
	closeWait  = 3 * time.Second
	applyTries = 10
)

// Close implements store.Table. It flushes, and takes as long as that takes; but if the disk refuses, it leaves the table as it is, and
// an error: nothing is lost by that, since Badger's logs have what its tables lack. The directory stays locked then, until the process ends.
// Who reads still is waited for, though not for ever: what Badger has mapped is gone afterwards.
func (t *Table) Close() error {
	db, done := t.current.Load(), make(chan error, 1)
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
			if err != nil {
				return fmt.Errorf("store: close table: %w", err)
			}
			return nil
		case err = <-db.refused:
		}
	}
	return fmt.Errorf("store: close table: the final flush failed; the next start recovers it from the logs: %w", err)
}
