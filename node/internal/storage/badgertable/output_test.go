package badgertable

import (
	"fmt"
	"testing"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/table"

	"kai/node/internal/test/mutant"
)

// When this test fails, Badger has fixed the fault for which checkCompaction counts the files.
func TestBadgerCommitsACompactionWithoutItsFailedOutput(t *testing.T) {
	own, db, want := dueTable(t)
	if err := own.Close(); err != nil {
		t.Fatal(err)
	}
	plain, err := badger.Open(db.Opts().WithLogger(nil))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = plain.Close() }()
	obstruct(t, table.NewFilename(uint64(len(plain.Tables())+3), db.dir))
	if err, n := plain.Flatten(1), countRecords(plain); err != nil || n == len(want) {
		t.Errorf("Badger has kept %d of %d records, with the error %v. If it now reports a failed output, remove this "+
			"test, the count of files in checkCompaction, and their rows in DESIGN.md", n, len(want), err)
	}
}

// compactWithoutAnOutput returns an error if records are lost because one output of a compaction cannot be created.
func compactWithoutAnOutput(t *testing.T) error {
	own, db, want := dueTable(t)
	remove := obstruct(t, table.NewFilename(uint64(len(db.Tables())+3), db.dir))
	err := db.flatten(func(bool) bool { return false })
	if n := countRecords(db.DB); n != len(want) {
		return fmt.Errorf("%d of %d records are lost", len(want)-n, len(want))
	}
	if err == nil {
		t.Fatal("the compaction has not failed")
	}
	remove()
	checkAfterKill(t, own, want)
	if err := db.Flatten(1); err != nil || db.Levels()[0].NumTables > 0 || own.Failure() != nil {
		t.Errorf("the next compaction: %v, %v", err, own.Failure())
	}
	checkTable(t, own, want)
	checkAfterKill(t, own, want)
	return nil
}

func TestCompactionWithAFailedOutputKeepsItsInputs(t *testing.T) {
	if err := compactWithoutAnOutput(t); err != nil {
		t.Error(err)
	}
}

func TestMutantCommitsWithoutAnOutput(t *testing.T) {
	mutant.Catch(t, "records are lost", func() error { return compactWithoutAnOutput(t) }, "badgertable.CountFiles")
}
