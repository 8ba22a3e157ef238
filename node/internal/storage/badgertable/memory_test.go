package badgertable

import (
	"bytes"
	"fmt"
	"testing"
)

// The memtable log holds more than the smaller memtable, and the values are split into pieces.
func TestSmallerMemoryBudgetOpensAfterCrash(t *testing.T) {
	dir := t.TempDir()
	table, err := Open(filled(Options{Dir: dir}))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = table.Close() }()
	var rows []Row
	for i := range 10 {
		rows = append(rows, Row{Key: fmt.Appendf(nil, "r%d", i), Value: bytes.Repeat([]byte{byte(i)}, 1<<20)})
	}
	if err := table.Apply(rows); err != nil {
		t.Fatal(err)
	}
	smaller, err := Open(filled(Options{Dir: copyDir(t, dir), TableMemoryBytes: MinTableMemoryBytes}))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = smaller.Close() }()
	if size := smaller.db.Opts().MemTableSize; size != minMemTable {
		t.Errorf("memtables have %d bytes", size)
	}
	for _, row := range rows {
		if value, _, err := smaller.Get(nil, row.Key); err != nil || !bytes.Equal(value, row.Value) {
			t.Fatalf("%s: %d bytes, %v", row.Key, len(value), err)
		}
	}
	if err := smaller.Apply(rows); err != nil {
		t.Fatal(err)
	}
}
