package badgertable

import (
	"fmt"
	"os"
	"slices"
	"testing"
)

// freePass is a pass that never rests or stops.
func freePass(table *Table) Pass {
	return Pass{
		Apply:  func(rows ...Row) error { return table.Apply(rows) },
		Enough: func(bool, int64) bool { return false }, Rest: func(int64) bool { return true },
	}
}

// What was purged gives its room back though nothing else is written.
func TestBadgerReclaims(t *testing.T) {
	table, opts := newBadger(t)
	defer func() { _ = table.Close() }()
	var rows, purges []Row
	for i := range 100 {
		key := fmt.Appendf(nil, "rkey%d", i)
		rows = append(rows, Row{Key: key, Value: make([]byte, 20_000)})
		purges = append(purges, Row{Key: key, Delete: true})
	}
	bytes := func() (sum int64) {
		files, err := table.files()
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range files {
			if info, err := os.Stat(name); err == nil {
				sum += info.Size()
			}
		}
		return sum
	}
	for part := range slices.Chunk(rows, 7) { // so many files that they are brought together, into the lowest level
		if err := table.Apply(part); err != nil {
			t.Fatal(err)
		}
		table = reopened(t, table, opts)
	}
	if err := table.db.Flatten(1); err != nil {
		t.Fatal(err)
	}
	before := bytes()
	if err := table.Apply(purges[1:]); err != nil {
		t.Fatal(err)
	}
	if err := table.Reclaim(freePass(table)); err != nil {
		t.Fatal(err)
	}
	if after := bytes(); before < 2_000_000 || after > before/10 {
		t.Errorf("%d bytes before, %d after", before, after)
	}
	checkTable(t, table, map[string]string{"rkey0": string(rows[0].Value)})
}

// Badger would go on for as long as others write, and nobody could stop the node meanwhile.
func TestReclaimEnds(t *testing.T) {
	table, opts := newBadger(t)
	file := func(i int) {
		if err := table.Apply([]Row{{Key: fmt.Appendf(nil, "r%d", i), Value: make([]byte, 20_000)}}); err != nil {
			t.Fatal(err)
		}
		table = reopened(t, table, opts)
	}
	for i := range opts.level0Tables() + 2 { // so many that they go to a lower level
		file(i)
	}
	if err := table.db.Flatten(1); err != nil {
		t.Fatal(err)
	}
	file(14)
	defer func() { _ = table.Close() }()
	steps := 0
	err := table.db.flatten(func(fresh bool) bool {
		if steps++; !fresh {
			t.Error("nothing is said of the rows in level 0")
		}
		return true
	})
	if err != ErrStopped || steps != 1 {
		t.Errorf("after %d steps: %v", steps, err)
	}
	if err := table.db.flatten(func(bool) bool { return false }); err != nil {
		t.Errorf("the next time: %v", err)
	}
}

// The files of a table are copied before each step of a pass, as a killed process would leave them.
func TestShrinkSurvivesKills(t *testing.T) {
	table, opts := newBadger(t)
	defer func() { _ = table.Close() }()
	want := map[string]string{}
	var purges []Row
	for i := range 100 {
		row := Row{Key: fmt.Appendf(nil, "rkey%d", i), Value: make([]byte, 20_000)}
		if err := table.Apply([]Row{row}); err != nil {
			t.Fatal(err)
		}
		if i%10 == 0 {
			want[string(row.Key)] = string(row.Value)
		} else {
			purges = append(purges, Row{Key: row.Key, Delete: true})
		}
	}
	if err := table.Apply(purges); err != nil {
		t.Fatal(err)
	}
	p, copies := freePass(table), 0
	p.Enough = func(_ bool, bytes int64) bool {
		// Only a step of Flatten is charged so. Badger's own compactions are suspended then.
		if bytes == 0 || bytes == 2*opts.MemTableBytes {
			return false
		}
		killed := opts
		killed.Dir = t.TempDir()
		if err := os.CopyFS(killed.Dir, os.DirFS(opts.Dir)); err != nil {
			t.Fatal(err)
		}
		next := openedBadger(t, killed)
		checkTable(t, next, want)
		copies++
		return next.Close() != nil
	}
	for range 2 { // the second pass has two levels to merge
		if err := table.Reclaim(p); err != nil {
			t.Fatal(err)
		}
	}
	if checkTable(t, table, want); copies == 0 {
		t.Error("no step was taken")
	}
}
