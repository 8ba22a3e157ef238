package badgertable

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/table"

	"kai/node/internal/test/mutant"
)

// Five subcompactions build files at once, for a disk that takes a second for each.
func TestTurnsBoundTheQueuedFiles(t *testing.T) {
	var created, synced atomic.Uint64
	turns := newFileTurns(t.TempDir())
	turns.sync = func(*os.File) error {
		time.Sleep(time.Second)
		synced.Add(1)
		return nil
	}
	create := func() {
		id := created.Add(1)
		if queued := id - synced.Load(); queued > 1 {
			t.Errorf("%d files wait for the disk", queued)
		}
		if err := os.WriteFile(table.NewFilename(id, turns.dir), []byte{0, 6}, 0o600); err != nil {
			t.Error(err)
		}
	}
	create()
	synced.Store(1)
	synctest.Test(t, func(*testing.T) {
		one := make(chan struct{}, 1) // virtual time stands still while a goroutine waits for a mutex
		var all sync.WaitGroup
		for range 5 {
			all.Go(func() {
				for range 10 {
					one <- struct{}{}
					turns.take()
					<-one
					create()
				}
			})
		}
		all.Wait()
	})
}

func TestTurnsSkipAFileThatWasNeverFilled(t *testing.T) {
	turns := newFileTurns(t.TempDir())
	turns.written = 1
	if err := os.WriteFile(table.NewFilename(2, turns.dir), make([]byte, 8), 0o600); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		turns.take()
		if waited := time.Since(began); waited < turnPatience || turns.written != 2 {
			t.Errorf("at file %d after %v", turns.written, waited)
		}
	})
}

// The turns depend on the text of a message of Badger's, and on the last byte of its files.
func TestBadgerTakesTurns(t *testing.T) {
	var synced atomic.Int64
	o := filled(Options{Dir: t.TempDir(), MemTableBytes: 256 << 10})
	_, db := started(t, o, badgerOptions(o.Dir, &o).WithBaseTableSize(32<<10).WithCompactL0OnClose(true))
	db.turns.sync = func(*os.File) error { synced.Add(1); return nil }
	for _, row := range numberedRows(0, 3000) {
		if err := db.Update(func(txn *badger.Txn) error { return txn.Set(row.Key, row.Value) }); err != nil {
			t.Fatal(err)
		}
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
	files, _ := filepath.Glob(filepath.Join(o.Dir, "*.sst"))
	if len(files) < 10 || synced.Load() == 0 {
		t.Errorf("%d of %d files took a turn", synced.Load(), len(files))
	}
}

// A sync of the whole file would send all of it to the disk at once.
func TestTurnWritesSlicesBeforeItSyncs(t *testing.T) {
	const whole = -1
	setFileSlice(0)
	var calls []int64
	turns := newFileTurns(t.TempDir())
	turns.writeSlice = func(_ *os.File, off, _ int64) error {
		calls = append(calls, off)
		return nil
	}
	turns.sync = func(f *os.File) error { return turns.writeSlice(f, whole, 0) }
	data := append(make([]byte, 2*minFileSlice), 6)
	if err := os.WriteFile(table.NewFilename(1, turns.dir), data, 0o600); err != nil {
		t.Fatal(err)
	}
	turns.take()
	if !slices.Equal(calls, []int64{0, minFileSlice, 2 * minFileSlice, whole}) {
		t.Errorf("the turn has written at %v", calls)
	}
}

// compactWithConsumedError returns an error unless a compaction fails when only a turn learns of a failed write.
func compactWithConsumedError(t *testing.T, call func(*fileTurns, func() error)) error {
	own, db, want := dueTable(t)
	var failing atomic.Bool
	failing.Store(true)
	call(db.turns, func() error {
		if failing.Load() {
			return syscall.EIO
		}
		return nil
	})
	if err := db.flatten(func(bool) bool { return false }); err == nil {
		return errors.New("files with lost pages have replaced their input")
	}
	checkAfterKill(t, own, want)
	failing.Store(false)
	if err := db.Flatten(1); err != nil || db.Levels()[0].NumTables > 0 {
		t.Errorf("the next compaction has not emptied level 0: %v", err)
	}
	checkTable(t, own, want)
	return nil
}

func inSlice(turns *fileTurns, result func() error) {
	turns.writeSlice = func(*os.File, int64, int64) error { return result() }
}

func inSync(turns *fileTurns, result func() error) {
	turns.sync = func(*os.File) error { return result() }
}

func TestErrorInATurnFailsTheCompaction(t *testing.T) {
	if err := errors.Join(compactWithConsumedError(t, inSlice), compactWithConsumedError(t, inSync)); err != nil {
		t.Error(err)
	}
}

func TestMutantDropsTheErrorOfATurn(t *testing.T) {
	story := func() error { return compactWithConsumedError(t, inSlice) }
	mutant.Catch(t, "lost pages", story, "badgertable.TurnErrors")
}

func TestErrorInATurnFailsTheFlush(t *testing.T) {
	own, opts := newBadger(t)
	db := own.db
	db.turns.attempt(1, func() error { return syscall.EIO })
	if err := errors.Join(own.Apply(numberedRows(0, 10)), own.Close()); err != nil {
		t.Fatal(err)
	}
	if db.manifest.has(1) || !db.manifest.has(2) {
		t.Errorf("the manifest of %s has %v, want only the second attempt", opts.Dir, *db.manifest.tables.Load())
	}
}
