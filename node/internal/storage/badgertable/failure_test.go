package badgertable

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"kai/node/internal/test/testwait"
	"kai/node/record"
)

// Badger only logs that it could not delete the log of a flushed memtable.
func TestFlushedLogThatBadgerCannotDelete(t *testing.T) {
	table, db := withoutCompactors(t)
	// Badger truncates the file that it has open, and then removes the name, which is now a directory with a file.
	log := filepath.Join(db.dir, "00001.mem")
	if err := errors.Join(os.Remove(log), os.MkdirAll(filepath.Join(log, "content"), 0o700)); err != nil {
		t.Fatal(err)
	}
	if err := table.Apply(numberedRows(0, 1500)); err != nil {
		t.Fatal(err)
	}
	testwait.Until(t, "the table fails", func() bool { return table.Failure() != nil })
	if !strings.Contains(table.Failure().Error(), log) {
		t.Error(table.Failure())
	}
}

func TestFlushedLogIsRemovedOnTheSecondTry(t *testing.T) {
	table, db := withoutCompactors(t)
	log := filepath.Join(db.dir, "99999.mem")
	if err := os.WriteFile(log, []byte("rows"), 0o600); err != nil {
		t.Fatal(err)
	}
	db.removeFlushedLog(log)
	if _, err := os.Stat(log); !errors.Is(err, fs.ErrNotExist) || table.Failure() != nil {
		t.Error(err, table.Failure())
	}
}

// Badger is left without a memtable. Its readers then panic, and its next write ends the process.
func TestMemTableThatCannotBeCreated(t *testing.T) {
	table, db := withoutCompactors(t)
	obstruct(t, filepath.Join(db.dir, "00002.mem"))
	rows := numberedRows(0, 1500)
	first := table.Apply(rows)
	_, _, get := table.Get(nil, rows[0].Key)
	scan := table.Scan([]byte("r"), []byte("s"), func(_, _ []byte) error { return nil })
	_, _, garbage := table.Garbage(func(int64) bool { return true })
	for i, err := range []error{first, table.Apply(rows), scan, garbage} {
		if err == nil || errors.Is(err, record.ErrCorrupt) || !strings.Contains(err.Error(), "00002.mem") {
			t.Errorf("call %d: %v", i, err)
		}
	}
	if errors.Is(get, record.ErrCorrupt) { // the flush may have brought the row to a file
		t.Error(get)
	}
}
