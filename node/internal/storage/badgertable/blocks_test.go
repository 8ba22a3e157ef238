package badgertable

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"kai/node/internal/test/testwait"
)

func numberedRows(from, to int) (rows []Row) {
	for i := from; i < to; i++ {
		rows = append(rows, Row{Key: fmt.Appendf(nil, "r%07d", 2*i), Value: fmt.Appendf(nil, "value of %0200d;", i)})
	}
	return rows
}

// withoutCompactors opens a table with small memtables that is compacted only by Flatten.
func withoutCompactors(t *testing.T) (*Table, *database) {
	o := filled(Options{Dir: t.TempDir(), MemTableBytes: 256 << 10})
	bo := badgerOptions(o.Dir, &o).WithNumCompactors(0)
	return started(t, o, bo)
}

// compactUntil compacts level 0 whenever it is full, until done delivers the result of an Apply.
func compactUntil(t *testing.T, db *database, done <-chan error) {
	testwait.Until(t, "the rows are applied", func() bool {
		if err := db.Flatten(1); err != nil {
			t.Fatal(err)
		}
		return len(done) > 0
	})
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}

func TestReadsDoNotWaitForCompactions(t *testing.T) {
	table, db := withoutCompactors(t)
	done := make(chan error, 1)
	go func() { done <- table.Apply(numberedRows(0, 25_000)) }()
	defer compactUntil(t, db, done)
	testwait.Until(t, "a commit waits for a compaction", func() bool {
		logs, _ := filepath.Glob(filepath.Join(db.dir, "*.mem"))
		return db.Levels()[0].NumTables >= db.Opts().NumLevelZeroTablesStall && len(logs) >= db.Opts().NumMemtables+2
	})
	found := make(chan bool, 1)
	go func() {
		ok := true
		for _, row := range numberedRows(0, 2000) {
			value, _, _ := table.Get(nil, row.Key)
			ok = ok && bytes.Equal(value, row.Value)
			time.Sleep(time.Microsecond) // lets the writer fill the last memtable
		}
		found <- ok
	}()
	testwait.Until(t, "the lookups return", func() bool { return len(found) > 0 })
	if !<-found {
		t.Error("committed rows are missing")
	}
}

func TestScansLoadOnlyTheirRange(t *testing.T) {
	table, db := withoutCompactors(t)
	rows, done := numberedRows(0, 30_000), make(chan error, 1)
	go func() { done <- table.Apply(rows) }()
	compactUntil(t, db, done)
	list := db.listFiles(nil)
	for _, span := range [][2]int{{0, 1}, {700, 750}, {100, 22_000}, {5000, 9000}} {
		loaded, size := map[string]bool{}, 0
		ahead := newReadAhead(db, list, rows[span[0]].Key, rows[span[1]].Key)
		ahead.read = func(f *tableFile, pages []byte, from int) error {
			if err := f.readAt(pages, from); err != nil {
				t.Fatal(err)
			}
			if size += len(pages); len(pages) > (aheadBlocks+overshootBlocks+3)*4096+os.Getpagesize() {
				t.Errorf("%d bytes are loaded at once", len(pages))
			}
			for part := range bytes.SplitSeq(pages, []byte("value of ")) {
				loaded["value of "+string(part[:min(len(part), 201)])] = true
			}
			return nil
		}
		for _, row := range rows[span[0]:span[1]] {
			if err := ahead.reach(row.Key); err != nil || !loaded[string(row.Value)] {
				t.Fatalf("rows %v: %s is read before it is loaded: %v", span, row.Key, err)
			}
		}
		if most := 2*(span[1]-span[0])*len(rows[0].Value) + len(list.levels)*24<<10; size > most {
			t.Errorf("rows %v: %d bytes loaded, want at most %d", span, size, most)
		}
	}
}
