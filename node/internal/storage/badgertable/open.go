package badgertable

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"time"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/table"

	"kai/node/durable"
	"kai/node/internal/base/lograte"
)

// Open opens or creates the table in o.Dir. Badger does not say which of its errors are damage, so an error may be
// damage even if it does not wrap ErrDamaged.
func Open(o Options) (*Table, error) {
	dir, err := tableDir(o.Dir)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	o.salvager = &salvager{log: o.Logger, onlyCopy: o.OnlyCopy}
	if err := o.salvager.restoreOriginals(dir); err != nil {
		return nil, err
	}
	if o.salvager.losses, err = readLosses(dir); err != nil {
		return nil, err
	}
	if err := cmp.Or(removeEmpty(dir), o.salvager.salvageLogs(dir)); err != nil {
		return nil, err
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
	if err := flushOversizedLogs(dir, o); err != nil {
		return nil, err
	}
	bo := badgerOptions(dir, &o)
	if err := checkFiles(dir, bo, o.prepareFile); err != nil {
		return nil, err
	}
	t, err := start(o, bo)
	if err != nil {
		return nil, err
	}
	_, t.pieces, err = t.Get(nil, []byte(piecesKey))
	t.pieces = t.pieces || t.mayHaveLost([]byte(piecesKey))
	if err == nil {
		err = t.checkNumbers()
	}
	if err != nil {
		return nil, errors.Join(err, t.Close())
	}
	return t, nil
}

// start opens Badger with the table's logger and manifest.
func start(o Options, bo badger.Options) (*Table, error) {
	if o.failure == nil {
		o.failure = &failure{done: make(chan struct{})}
	}
	o.salvager = cmp.Or(o.salvager, &salvager{log: o.Logger})
	db := &database{dir: bo.Dir, opts: &o, turns: newFileTurns(bo.Dir), refused: make(chan error, 1)}
	db.compactions.totals = map[string]compactionTotals{}
	db.manifest = &manifest{db: db, diverted: make(chan struct{})}
	list, err := readManifest(db.dir, bo)
	if errors.Is(err, fs.ErrNotExist) {
		list, err = badger.Manifest{Tables: tableSet{}}, checkNoTableFiles(db.dir)
	}
	if err != nil {
		return nil, err
	}
	db.manifest.tables.Store(&list.Tables)
	logger := badgerLogger{log: o.Logger, db: db, said: new(lograte.Limiter)}
	opened := make(chan error, 1)
	go func() { opened <- db.open(bo.WithLogger(logger)) }()
	if err := o.failure.await(opened); isDamage(err) { // Badger reads the last block of each file
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	} else if err != nil {
		return nil, err
	}
	return &Table{opts: o, db: db, pieceLen: pieceLen(bo), since: time.Since}, nil
}

// open opens Badger and diverts its manifest. After a failure it may not return: Badger then waits for its flushes and
// compactions.
func (db *database) open(bo badger.Options) (err error) {
	if _, taken := manifests.LoadOrStore(filepath.Clean(db.dir), db.manifest); taken {
		return fmt.Errorf("%s is already open", db.dir)
	}
	defer func() {
		if err != nil {
			manifests.Delete(filepath.Clean(db.dir))
		}
	}()
	proposals, err := openProposals(db.dir)
	if err != nil {
		return err
	}
	if db.DB, err = faultless(badger.Open, bo); err != nil {
		return errors.Join(err, proposals.Close())
	}
	if err := divertManifest(db.DB, proposals); err != nil {
		return errors.Join(err, proposals.Close(), db.DB.Close())
	}
	close(db.manifest.diverted)
	db.writes = newRecentWrites(db.DB)
	return nil
}

// checkNoTableFiles is for a directory without a manifest, in which Badger would delete all table files.
func checkNoTableFiles(dir string) error {
	files, err := os.ReadDir(dir)
	for _, f := range files {
		if _, ok := table.ParseFileID(f.Name()); ok {
			return fmt.Errorf("%w: %s has table files but no manifest", ErrDamaged, dir)
		}
	}
	return err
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
	db, err = open(bo)
	return db, withoutKeys(err)
}

// syncManifest makes the manifest durable, which a killed process may have left in the page cache only. Badger is about
// to remove the table files that it does not name.
func syncManifest(dir string) error {
	f, err := os.OpenFile(filepath.Join(dir, badger.ManifestFilename), os.O_RDWR, 0)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close(), durable.SyncDir(dir))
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

// removeEmpty removes Badger's empty logs, which a process leaves if it is killed before it has set their size. Badger
// would refuse to open (its issue 2207).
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
