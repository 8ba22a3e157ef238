package badgertable

import (
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/table"
)

// Five subcompactions build files at once, for a disk that takes a second for each.
func TestTurnsBoundTheQueuedFiles(t *testing.T) {
	var created, synced atomic.Uint64
	turns := &fileTurns{dir: t.TempDir()}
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
	turns := &fileTurns{dir: t.TempDir(), written: 1, sync: (*os.File).Sync}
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
	o.TableMemoryBytes = MinTableMemoryBytes
	_, db := started(t, o, badgerOptions(o.Dir, &o).WithBaseTableSize(32<<10).WithCompactL0OnClose(true))
	db.Opts().Logger.(badgerLogger).turns.sync = func(*os.File) error { synced.Add(1); return nil }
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
