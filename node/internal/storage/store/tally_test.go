package store

import (
	"maps"
	"testing"

	"kai/node/internal/base/ring"
	"kai/node/internal/test/memstore"
)

// A crash may leave any number of the rows, and none of them may be large enough to be split.
func TestTalliesOfTheMostPartitions(t *testing.T) {
	all := tallies{of: map[ring.Partition]tally{metaPartition: {1, exact}}, rest: tally{flags: exact}}
	for p := range ring.Partition(1 << 16) {
		all.of[p] = tally{uint64(p), exact | lost}
	}
	table, st := memstore.NewTable(), state{Tallied: true, applied: position{segment: 1}}
	check := func(rows ...Row) {
		t.Helper()
		if err := table.Apply(rows); err != nil {
			t.Fatal(err)
		}
		if read, err := readTallies(table, st); err != nil || read.rest != all.rest || !maps.Equal(read.of, all.of) {
			t.Fatalf("%d tallies and the rest %v: %v", len(read.of), read.rest, err)
		}
	}
	check(all.rows(st.applied)...)
	for _, row := range all.rows(position{segment: 2}) {
		if len(row.Value) > 512<<10 {
			t.Errorf("%s has %d bytes", row.Key, len(row.Value))
		}
		check(row)
	}

	// Release 0.5.0 writes only the first row.
	all, st.applied = tallies{of: map[ring.Partition]tally{60_000: {7, exact}}}, position{segment: 3}
	check(all.rows(st.applied)...)
}
