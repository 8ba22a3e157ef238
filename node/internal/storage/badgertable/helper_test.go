package badgertable

import (
	"cmp"
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/pb"
	"github.com/dgraph-io/ristretto/v2/z"
)

// filled returns o with the store's defaults.
func filled(o Options) Options {
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	o.TableMemoryBytes = cmp.Or(o.TableMemoryBytes, 256<<20)
	o.MemTableBytes = cmp.Or(o.MemTableBytes, MemTableBytes(o.TableMemoryBytes))
	o.MemTables = 2
	return o
}

// newBadger opens a table with small memtables in a directory of its own.
func newBadger(t *testing.T) (*Table, Options) {
	t.Helper()
	opts := filled(Options{Dir: t.TempDir(), MemTableBytes: 1 << 20})
	return openedBadger(t, opts), opts
}

func openedBadger(t *testing.T, opts Options) *Table {
	t.Helper()
	table, err := Open(opts)
	if err != nil {
		t.Fatal(err)
	}
	return table
}

// reopened is the table in its next life. What was in memory is a file then.
func reopened(t *testing.T, table *Table, opts Options) *Table {
	t.Helper()
	if err := table.Close(); err != nil {
		t.Fatal(err)
	}
	return openedBadger(t, opts)
}

// started opens a table with other options for Badger, and closes it at the end of the test.
func started(t testing.TB, o Options, bo badger.Options) (*Table, *database) {
	t.Helper()
	table, err := start(o, bo)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = table.Close() })
	return table, table.db
}

// writeFiles creates a table whose lowest level has the given runs of sorted rows. No compaction decides their files.
func writeFiles(t *testing.T, o Options, runs ...[]Row) error {
	t.Helper()
	db, err := badger.Open(badgerOptions(filepath.Join(o.Dir, "table"), &o).WithNumCompactors(0))
	if err != nil {
		t.Fatal(err)
	}
	buf, w := z.NewBuffer(1<<20, "test"), db.NewStreamWriter()
	for id, rows := range runs {
		for _, r := range rows {
			badger.KVToBuffer(&pb.KV{Key: r.Key, Value: r.Value, Version: 1, StreamId: uint32(id)}, buf)
		}
	}
	if err := errors.Join(w.Prepare(), w.Write(buf), buf.Release()); err != nil {
		t.Fatal(err)
	}
	return errors.Join(w.Flush(), db.Close())
}

// dropFiles removes all table files, as a compaction does with its inputs.
func dropFiles(t *testing.T, table *Table) {
	t.Helper()
	db, rows := table.db, uint64(0)
	for _, f := range db.Tables() {
		rows += uint64(f.KeyCount)
	}
	announceHere(db, rows)
	if err := db.DropAll(); err != nil {
		t.Fatal(err)
	}
}

// announceHere tells db that a compaction on this goroutine has skipped so many rows.
func announceHere(db *database, rows uint64) {
	var announcer sync.WaitGroup
	announcer.Go(func() { db.compactions.announce(0, rows) })
	announcer.Wait()
}

func copyDir(t *testing.T, from string) string {
	t.Helper()
	to := t.TempDir()
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		t.Fatal(err)
	}
	return to
}

func unpaced(time.Duration) error { return nil }

// checkTable fails unless lookups and a scan find exactly the records in want.
func checkTable(t *testing.T, table *Table, want map[string]string) {
	t.Helper()
	for key, value := range want {
		if have, found, err := table.Get(nil, []byte(key)); err != nil || !found || string(have) != value {
			t.Fatalf("%s: %d bytes, %v, %v; want %d", key, len(have), found, err, len(value))
		}
	}
	have := map[string]string{}
	err := table.Scan([]byte("r"), []byte("s"), func(key, value []byte) error {
		have[string(key)] = string(value)
		return nil
	})
	if err != nil || !maps.Equal(have, want) {
		t.Fatalf("the scan has %d rows, want %d: %v", len(have), len(want), err)
	}
}

// sharedLog is a log that a test can read while it is written.
type sharedLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *sharedLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(line)
}

func (l *sharedLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}
