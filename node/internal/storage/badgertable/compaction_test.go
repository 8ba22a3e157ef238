package badgertable

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"kai/node/internal/test/mutant"
	"kai/node/internal/test/testwait"
	"kai/node/record"
)

// dueTable returns a table without compactors whose level 0 is due, and its records. The compaction writes many files.
func dueTable(t *testing.T) (*Table, *database, map[string]string) {
	t.Helper()
	o := filled(Options{Dir: t.TempDir(), MemTableBytes: 256 << 10})
	dir, err := tableDir(o.Dir)
	if err != nil {
		t.Fatal(err)
	}
	bo := badgerOptions(dir, &o).WithNumCompactors(0).WithBaseTableSize(32 << 10)
	want := map[string]string{}
	for i := range o.level0Tables() + 1 {
		table, _ := started(t, o, bo)
		rows := numberedRows(100*i, 100*i+100)
		if err := errors.Join(table.checkNumbers(), table.Apply(rows), table.Close()); err != nil {
			t.Fatal(err)
		}
		for _, row := range rows {
			want[string(row.Key)] = string(row.Value)
		}
	}
	table, db := started(t, o, bo)
	if err := table.checkNumbers(); err != nil {
		t.Fatal(err)
	}
	return table, db, want
}

// checkAfterKill opens a copy of the table's directory, which must have all records.
func checkAfterKill(t *testing.T, table *Table, want map[string]string) {
	t.Helper()
	next := openedBadger(t, filled(Options{Dir: copyDir(t, table.opts.Dir), MemTableBytes: table.opts.MemTableBytes}))
	checkTable(t, next, want)
	if err := next.Close(); err != nil {
		t.Error(err)
	}
}

// obstruct puts a directory in the place of a file, so that the file cannot be created.
func obstruct(t *testing.T, name string) (remove func()) {
	t.Helper()
	if err := os.Mkdir(name, 0o700); err != nil {
		t.Fatal(err)
	}
	return func() {
		if err := os.Remove(name); err != nil {
			t.Error(err)
		}
	}
}

// flip changes one bit of a file.
func flip(t *testing.T, name string, at int) {
	t.Helper()
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	var b [1]byte
	_, readErr := f.ReadAt(b[:], int64(at))
	_, writeErr := f.WriteAt([]byte{b[0] ^ 0x10}, int64(at))
	if err := errors.Join(readErr, writeErr, f.Close()); err != nil {
		t.Fatal(err)
	}
}

// compactDamagedBlock returns an error unless a compaction refuses to replace a file with a damaged block, which
// the store does not allow to be set aside.
func compactDamagedBlock(t *testing.T) error {
	table, db, want := dueTable(t)
	name := db.currentFiles().levels[3][0].name
	table.WatchLosses(func(Loss) error { return fmt.Errorf("%w: the block is needed", record.ErrCorrupt) })
	flipTwo := func() { // a single bit would be corrected
		flip(t, name, 6000)
		flip(t, name, 6001)
	}
	flipTwo()
	if err := db.flatten(func(bool) bool { return false }); err == nil {
		return errors.New("the damaged file was compacted")
	}
	if err := table.Failure(); !errors.Is(err, record.ErrCorrupt) || !strings.Contains(err.Error(), name) {
		t.Errorf("the failure does not name the file: %v", err)
	}
	if err := table.Apply([]Row{{Key: []byte("sstate"), Value: []byte("condemned")}}); err != nil {
		t.Errorf("the store cannot record the damage: %v", err)
	}
	flipTwo()
	checkTable(t, table, want)
	checkAfterKill(t, table, want)
	return nil
}

func TestCompactionRefusesADamagedBlock(t *testing.T) {
	if err := compactDamagedBlock(t); err != nil {
		t.Error(err)
	}
}

func TestMutantCompactsADamagedBlock(t *testing.T) {
	mutant.Catch(t, "was compacted", func() error { return compactDamagedBlock(t) }, "badgertable.CountRows")
}

// A block may fail its checksum once and be sound when it is read again.
func TestCompactionThatReadTooFewRowsIsRefused(t *testing.T) {
	_, db, _ := dueTable(t)
	f := db.Tables()[0]
	if err := db.checkRowsRead([]uint64{f.ID}, uint64(f.KeyCount)-1); err == nil || errors.Is(err, record.ErrCorrupt) {
		t.Errorf("one row is missing: %v", err)
	}
}

// A process that is killed after a flush, but before the log is removed, flushes the same rows again.
func TestCompactionOfDuplicateRows(t *testing.T) {
	table, db, want := dueTable(t)
	if err := table.Apply([]Row{{Key: []byte("rtwice"), Value: []byte("flushed")}}); err != nil {
		t.Fatal(err)
	}
	want["rtwice"] = "flushed"
	logs, _ := filepath.Glob(filepath.Join(db.dir, "*.mem"))
	log, err := os.ReadFile(logs[0])
	if err := errors.Join(err, table.Close(), os.WriteFile(logs[0], log, 0o600)); err != nil {
		t.Fatal(err)
	}
	table, db = started(t, table.opts, db.Opts())
	testwait.Until(t, "the log is flushed", func() bool {
		return db.Levels()[0].NumTables == table.opts.level0Tables()+3
	})
	if err := db.Flatten(1); err != nil {
		t.Fatal(err)
	}
	checkTable(t, table, want)
}

func TestCompactionsThatKeepFailingFailTheTable(t *testing.T) {
	table, db, want := dueTable(t)
	remove := obstruct(t, filepath.Join(db.dir, nextManifestName))
	for range compactionTries {
		if table.Failure() != nil {
			t.Fatalf("it has failed early: %v", table.Failure())
		}
		if err := db.flatten(func(bool) bool { return false }); err == nil {
			t.Fatal("compacted without a manifest")
		}
	}
	if err := table.Failure(); err == nil || !strings.Contains(err.Error(), nextManifestName) {
		t.Errorf("the failure: %v", err)
	}
	checkTable(t, table, want)
	remove()
	checkAfterKill(t, table, want)
}

// Writers would otherwise wait forever for room in level 0, on a node that reports no fault.
func TestWritesFailWithTheTable(t *testing.T) {
	table, db := withoutCompactors(t)
	cause := errors.New("the cause")
	table.opts.failure.set(cause)
	if err := table.Apply(numberedRows(0, 25_000)); !errors.Is(err, cause) {
		t.Errorf("with %d tables in level 0: %v", db.Levels()[0].NumTables, err)
	}
}
