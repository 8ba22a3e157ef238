package badgertable

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"testing"
	"time"

	"kai/node/internal/test/mutant"
	"kai/node/record"
)

// inOneFile returns a small table whose rows are in one file of some hundred blocks.
func inOneFile(t *testing.T, rows []Row) (*Table, *tableFile, *blockIndex) {
	o := filled(Options{Dir: t.TempDir()})
	table := openedBadger(t, o)
	if err := table.Apply(rows); err != nil {
		t.Fatal(err)
	}
	table = reopened(t, table, o)
	t.Cleanup(func() { _ = table.Close() })
	f := table.db.currentFiles().levels[0][0]
	index, err := f.blocks()
	if err != nil {
		t.Fatal(err)
	}
	return table, f, index
}

// scanned returns the number of rows, which must be the first ones of want.
func scanned(t *testing.T, table *Table, want []Row) (n int, err error) {
	err = table.Scan(want[0].Key, append(bytes.Clone(want[len(want)-1].Key), 0), func(key, value []byte) error {
		if !bytes.Equal(key, want[n].Key) || !bytes.Equal(value, want[n].Value) {
			t.Fatalf("the scan has %q in the place of %q", key, want[n].Key)
		}
		n++
		return nil
	})
	return n, err
}

func TestDamagedBlockOfASmallTable(t *testing.T) {
	rows := numberedRows(0, 3000)
	table, f, index := inOneFile(t, rows)
	for block := range index.OffsetsLength() {
		from, to := index.span(block, block)
		for _, at := range []int{from + 2, from + 10, (from + to) / 2, to - 12, to - 1} {
			flip(t, f.name, at)
			if n, err := scanned(t, table, rows); !errors.Is(err, record.ErrCorrupt) {
				t.Fatalf("block %d: %d of %d rows, %v", block, n, len(rows), err)
			}
			if key := index.firstKey(block); key[0] == 'r' {
				if _, found, err := table.Get(nil, key); found || !errors.Is(err, ErrDamaged) {
					t.Fatalf("block %d, %s: %t, %v", block, key, found, err)
				}
			}
			flip(t, f.name, at)
		}
	}
	if n, err := scanned(t, table, rows); n != len(rows) || err != nil {
		t.Errorf("without damage: %d rows, %v", n, err)
	}
}

func TestMutantScansUnverifiedBlocks(t *testing.T) {
	rows := numberedRows(0, 3000)
	table, f, index := inOneFile(t, rows)
	from, _ := index.span(100, 100)
	flip(t, f.name, from+100)
	mutant.Catch(t, "no error", func() error {
		n, err := scanned(t, table, rows)
		return cmp.Or(err, fmt.Errorf("a scan has %d of %d rows and no error", n, len(rows)))
	}, "badgertable.VerifyScans")
}

func TestDamageSparesOtherRows(t *testing.T) {
	rows := numberedRows(0, 3000)
	table, f, index := inOneFile(t, rows)
	from, _ := index.span(index.blocksOf(rows[1500].Key))
	flip(t, f.name, from+100)
	for _, part := range [][]Row{rows[:1480], rows[1540:]} {
		if n, err := scanned(t, table, part); n != len(part) || err != nil {
			t.Errorf("%d of %d rows: %v", n, len(part), err)
		}
	}
	if err := table.Apply([]Row{{Key: rows[1500].Key, Value: []byte("repaired")}}); err != nil {
		t.Fatal(err)
	}
	for _, where := range []string{"a memtable", "a file"} {
		if value, _, err := table.Get(nil, rows[1500].Key); string(value) != "repaired" {
			t.Errorf("a newer row in %s: %q, %v", where, value, err)
		}
		table = reopened(t, table, table.opts)
	}
	if err := table.Close(); err != nil {
		t.Error(err)
	}
}

// Files beyond maxMappedFiles keep no mapping of their index.
func TestFilesWithoutAMappedIndexAreVerified(t *testing.T) {
	rows := numberedRows(0, 100)
	table, f, index := inOneFile(t, rows)
	table.db.currentFiles().expires = time.Now().Add(time.Hour)
	f.transient.Store(true)
	f.index.Store(nil)
	if value, _, err := table.Get(nil, rows[50].Key); !bytes.Equal(value, rows[50].Value) || f.index.Load() != nil {
		t.Errorf("%q, %v, index %p", value, err, f.index.Load())
	}
	from, _ := index.span(index.blocksOf(rows[50].Key))
	flip(t, f.name, from+100)
	if _, _, err := table.Get(nil, rows[50].Key); !errors.Is(err, record.ErrCorrupt) {
		t.Error(err)
	}
}
