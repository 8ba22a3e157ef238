package badgertable

import (
	"runtime"
	"slices"
	"strings"
	"testing"

	"kai/node/internal/test/testwait"
)

// Without compactors the table is as on a stalled disk. If level 0 became due now, Badger would merge it in memory.
func TestLevel0WaitsForTheBaseLevel(t *testing.T) {
	table, db := uncached(t, t.TempDir(), 0)
	overTarget := func() bool {
		for _, l := range db.Levels()[1:6] {
			if l.IsBaseLevel && l.Size >= l.TargetSize {
				return true
			}
		}
		return false
	}
	next := 0
	write := func() {
		if err := table.Apply(numberedRows(next, next+20)); err != nil {
			t.Fatal(err)
		}
		next += 20
	}
	for !overTarget() { // only level 0 is compacted
		if write(); db.Levels()[0].NumTables >= table.opts.level0Tables() {
			if err := db.DropPrefix([]byte{spaceNumber}); err != nil {
				t.Fatal(err)
			}
		}
	}
	done := make(chan error, 1)
	go func() { done <- table.Apply(numberedRows(next, next+5000)) }()
	testwait.Until(t, "the writer waits", func() bool {
		return db.level0MustWait(&table.opts) && waitsIn("awaitBaseLevel")
	})
	if tables := db.Levels()[0].NumTables; tables >= table.opts.level0Tables() {
		t.Errorf("level 0 has %d tables", tables)
	}
	compactUntil(t, db, done)
}

// waitsIn reports whether a goroutine has all these functions on its stack.
func waitsIn(functions ...string) bool {
	stacks := make([]byte, 1<<20)
	for stack := range strings.SplitSeq(string(stacks[:runtime.Stack(stacks, true)]), "\n\n") {
		if !slices.ContainsFunc(functions, func(f string) bool { return !strings.Contains(stack, f) }) {
			return true
		}
	}
	return false
}
