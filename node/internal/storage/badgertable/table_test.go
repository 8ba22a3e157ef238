package badgertable

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dgraph-io/badger/v4"

	"kai/node/internal/test/testwait"
)

// A value that has shrunk leaves no pieces behind.
func TestBadgerRemovesOldPieces(t *testing.T) {
	table, _ := newBadger(t)
	defer func() { _ = table.Close() }()
	for _, c := range []struct{ size, pieces int }{
		{300000, 6}, {150000, 3}, {10, 0}, {60000, 2}, {-1, 0}, {400000, 8}, {-1, 0}, {-1, 0},
	} {
		row := Row{Key: []byte("rk"), Delete: c.size < 0}
		if !row.Delete {
			row.Value = make([]byte, c.size)
		}
		if err := table.Apply([]Row{row}); err != nil {
			t.Fatal(err)
		}
		n := 0
		_ = table.Scan([]byte{spacePieces}, []byte{spacePieces + 1}, func(_, _ []byte) error { n++; return nil })
		if n != c.pieces {
			t.Fatalf("%d bytes: %d pieces, want %d", c.size, n, c.pieces)
		}
	}
}

// A record whose row is damaged is written over like any other, though Apply looks for its old pieces.
func TestBadgerWritesOverDamage(t *testing.T) {
	table, _ := newBadger(t)
	defer func() { _ = table.Close() }()
	if err := table.Apply([]Row{{Key: []byte("rlarge"), Value: make([]byte, 300000)}}); err != nil {
		t.Fatal(err)
	}
	key := []byte("rk")
	for _, length := range []string{"short", "\x00\x00\x00\x00\x00\x00\x04\x00"} { // 20 billion pieces
		if err := table.db.Update(func(txn *badger.Txn) error {
			return txn.SetEntry(badger.NewEntry(key, []byte(length)).WithMeta(metaPieces))
		}); err != nil {
			t.Fatal(err)
		}
		if err := table.Apply([]Row{{Key: key, Value: []byte("new")}}); err != nil {
			t.Fatalf("%q: %v", length, err)
		}
		if value, _, err := table.Get(nil, key); string(value) != "new" || err != nil {
			t.Errorf("%q: %q, %v", length, value, err)
		}
	}
}

// A table whose disk refuses everything ends all the same: Badger alone would try for ever.
func TestBadgerClosesWithoutItsDisk(t *testing.T) {
	table, opts := newBadger(t)
	if err := table.Apply([]Row{{Key: []byte("r"), Value: []byte("value")}}); err != nil {
		t.Fatal(err)
	}
	if err := os.RemoveAll(opts.Dir); err != nil {
		t.Fatal(err)
	}
	if err := table.Close(); err == nil || !strings.Contains(err.Error(), "no such file") {
		t.Errorf("closed without a disk: %v", err)
	}
}

// A compaction that fails is tried again twenty times a second, for as long as a file system is read-only, say. The log
// tells so now and then, and not whose keys it was about.
func TestFailedCompactionsInTheLog(t *testing.T) {
	table, opts := newBadger(t)
	for range table.opts.level0Tables() { // files of level 0, which make it due
		if err := table.Apply([]Row{{Key: []byte("rsecret"), Value: []byte("value")}}); err != nil {
			t.Fatal(err)
		}
		if err := table.Close(); err != nil {
			t.Fatal(err)
		}
		table = openedBadger(t, opts)
	}
	if err := table.Close(); err != nil {
		t.Fatal(err)
	}
	var log sharedLog
	opts.Logger = slog.New(slog.NewTextHandler(&log, nil))
	table = openedBadger(t, opts)
	dir := filepath.Join(opts.Dir, "table")
	if err := os.Rename(dir, dir+".away"); err != nil {
		t.Fatal(err)
	}
	logger := table.db.Opts().Logger.(badgerLogger)
	testwait.Until(t, "a compaction fails", func() bool { return strings.Contains(log.String(), "msg=badger_") })
	for range 100 { // as Badger's retries do
		logger.Warningf("compaction failed again")
	}
	if err := os.Rename(dir+".away", dir); err != nil {
		t.Fatal(err)
	}
	if err := table.Close(); err != nil {
		t.Fatal(err)
	}
	if lines := strings.Count(log.String(), "\n"); lines < 2 || lines > 4 {
		t.Errorf("%d lines", lines)
	}
	if strings.Contains(log.String(), strings.Trim(fmt.Sprint([]byte("secret")), "[]")) {
		t.Errorf("a key is in the log: %.1000s", log.String())
	}
}
