package store

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"kai/node/record"
	"kai/node/ring"
)

// built builds a table of count records, over two streams, and finishes it unless told not to.
func built(t *testing.T, s *Store, count int, finish bool) *Build {
	t.Helper()
	b, err := s.Build()
	if err != nil || b == nil {
		t.Fatalf("build: %v, %v", b, err)
	}
	type row struct {
		p   ring.Partition
		key []byte
		n   uint64
	}
	var rows []row
	for i := range count {
		key := fmt.Appendf(nil, "key-%d", i)
		p, _ := place(key)
		rows = append(rows, row{p, key, uint64(i + 1)})
	}
	slices.SortFunc(rows, func(a, b row) int { return cmp.Or(cmp.Compare(a.p, b.p), bytes.Compare(a.key, b.key)) })
	half, _ := slices.BinarySearchFunc(rows, testPartitions/2, func(r row, p ring.Partition) int { return cmp.Compare(r.p, p) })
	for i, part := range [][]row{rows[:half], rows[half:]} {
		stream := b.Stream(i)
		for _, r := range part {
			if err := stream.Put(r.p, r.key, counted(r.key, r.n, 100)); err != nil {
				t.Fatal(err)
			}
		}
		if err := stream.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if finish {
		if err := b.Finish(); err != nil {
			t.Fatal(err)
		}
	}
	return b
}

// wantRecords checks that gets and the scans of all partitions find exactly want.
func wantRecords(t *testing.T, s *Store, want map[string]uint64) {
	t.Helper()
	for key, n := range want {
		if have := got(t, s, key); have != n {
			t.Fatalf("%s is %d, want %d", key, have, n)
		}
	}
	scanned := map[string]uint64{}
	for p := range ring.Partition(testPartitions) {
		err := s.Scan(p, nil, func(key, enc []byte) error {
			scanned[string(key)] = uint64(record.PeekBallot(enc).Stamp)
			return record.Check(key, enc)
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if !maps.Equal(scanned, want) {
		t.Fatalf("the scans find %v, want %v", scanned, want)
	}
}

func meta(t *testing.T, s *Store, name, value string) {
	t.Helper()
	w := make(waiter, 1)
	s.PutMeta(name, []byte(value), w)
	if err := <-w; err != nil {
		t.Fatal(err)
	}
}

// TestBuild: what was built takes the place of the table, with all named values, and stays over restarts; writes go on.
func TestBuild(t *testing.T) {
	dir := t.TempDir()
	const count = 3000
	holds := func(s *Store, first uint64) {
		t.Helper()
		for i := range count {
			want := uint64(i + 1)
			if i == 0 {
				want = first
			}
			if n := got(t, s, fmt.Sprintf("key-%d", i)); n != want {
				t.Fatalf("key-%d: %d instead of %d", i, n, want)
			}
		}
		if v, err := s.Meta("name"); err != nil || string(v) != "value" {
			t.Errorf("named value: %q, %v", v, err)
		}
	}
	s, stop := running(t, small(Options{Dir: dir}))
	meta(t, s, "name", "value")
	stop() // brings it into the table
	s, stop = running(t, small(Options{Dir: dir}))
	built(t, s, count, true)
	holds(s, 1)
	put(t, s, "key-0", 9000, 100)
	holds(s, 9000)
	if b, err := s.Build(); b != nil || err != nil {
		t.Errorf("a table with records may be built anew: %v, %v", b, err)
	}
	stop()
	s, stop = running(t, small(Options{Dir: dir}))
	holds(s, 9000)
	if !s.CleanStop() {
		t.Error("the clean stop was forgotten")
	}
	stop()
	if left, _ := filepath.Glob(filepath.Join(dir, "table*")); len(left) != 1 || filepath.Base(left[0]) != "table.1" {
		t.Errorf("there are %q", left)
	}
}

// TestBuildOfAStagedRecord: a record that is only in the log counts, too.
func TestBuildOfAStagedRecord(t *testing.T) {
	s, _ := running(t, small(Options{Dir: t.TempDir()}))
	put(t, s, "key", 1, 10)
	if b, err := s.Build(); b != nil || err != nil {
		t.Errorf("a store with a record may be built anew: %v, %v", b, err)
	}
}

func TestBuildWantsOrder(t *testing.T) {
	s, _ := running(t, small(Options{Dir: t.TempDir()}))
	b, err := s.Build()
	if err != nil || b == nil {
		t.Fatalf("build: %v, %v", b, err)
	}
	defer b.Discard()
	stream := b.Stream(0)
	for i, c := range []struct {
		p   ring.Partition
		key string
		err error
	}{{1, "b", nil}, {1, "a", errOrder}, {1, "b", errOrder}, {0, "c", errOrder}, {1, "c", nil}} {
		if err := stream.Put(c.p, []byte(c.key), counted([]byte(c.key), 1, 10)); !errors.Is(err, c.err) {
			t.Errorf("record %d: %v", i, err)
		}
	}
}

// Streams run at once, their records may be larger than a transaction, and Put keeps no slice.
func TestBuildOfLargeRecords(t *testing.T) {
	opts := blobOptions(t.TempDir())
	opts.MaxRecordBytes, opts.SegmentBytes = 1<<20, 2<<20
	s, stop := running(t, opts)
	b, err := s.Build()
	if err != nil || !b.Fits(64<<20) {
		t.Fatalf("build: %v, %v", b, err)
	}
	want := map[string]uint64{}
	keys := map[ring.Partition][]string{}
	for i := range 40 {
		p, _ := place([]byte(numberedKey(i)))
		keys[p], want[numberedKey(i)] = append(keys[p], numberedKey(i)), uint64(i+1)
	}
	var streams sync.WaitGroup
	for p := range keys {
		streams.Go(func() {
			stream := b.Stream(int(p))
			for _, key := range slices.Sorted(slices.Values(keys[p])) {
				enc := counted([]byte(key), want[key], 400_000*int(want[key]%2))
				if err := stream.Put(p, []byte(key), enc); err != nil {
					t.Error(err)
				}
				clear(enc)
			}
			if err := stream.Close(); err != nil {
				t.Error(err)
			}
		})
	}
	streams.Wait()
	if err := b.Finish(); err != nil {
		t.Fatal(err)
	}
	wantRecords(t, s, want)
	put(t, s, numberedKey(0), 9000, large)
	want[numberedKey(0)] = 9000
	stop()
	s, _ = running(t, opts)
	wantRecords(t, s, want)
	if err := s.verify(unpaced); err != nil {
		t.Fatal(err)
	}
}

func TestBuildIsDiscarded(t *testing.T) {
	dir := t.TempDir()
	s, err := Open(small(Options{Dir: dir})) // not running, so that nothing resets noSpace
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = s.Close() }()
	b := built(t, s, 100, false)
	s.noSpace.Store(true)
	if err := b.Stream(2).Close(); !errors.Is(err, ErrFull) {
		t.Errorf("a write into the reserve: %v", err)
	}
	s.noSpace.Store(false)
	b.Discard()
	if left, _ := filepath.Glob(filepath.Join(dir, "table.*")); len(left) > 0 || got(t, s, "key-5") != 0 {
		t.Errorf("Discard has left a record or the tables %q", left)
	}
	built(t, s, 100, true)
	if n := got(t, s, "key-5"); n != 6 {
		t.Errorf("key-5 of the second build: %d", n)
	}
}

// TestBuildIsKilled opens what the disk held before the build was finished, between, and after: the table as it was, or as it was built.
func TestBuildIsKilled(t *testing.T) {
	dir := t.TempDir()
	s, stop := running(t, small(Options{Dir: dir}))
	meta(t, s, "name", "value")
	stop()
	s, _ = running(t, small(Options{Dir: dir}))
	b := built(t, s, 500, false)
	copied := func(of ...string) string {
		to := t.TempDir()
		for _, from := range of {
			if err := os.CopyFS(filepath.Join(to, filepath.Base(from)), os.DirFS(from)); err != nil {
				t.Fatal(err)
			}
		}
		return to
	}
	before := copied(filepath.Join(dir, "table"), filepath.Join(dir, "table.1"), filepath.Join(dir, "log"))
	if err := b.Finish(); err != nil {
		t.Fatal(err)
	}
	between := copied(filepath.Join(before, "table"), filepath.Join(dir, "table.1"), filepath.Join(dir, "log"))
	after := copied(filepath.Join(dir, "table.1"), filepath.Join(dir, "log"))
	for name, c := range map[string]struct {
		dir   string
		first uint64
	}{"before": {before, 0}, "between": {between, 1}, "after": {after, 1}} {
		t.Run(name, func(t *testing.T) {
			s, stop := running(t, small(Options{Dir: c.dir}))
			if n := got(t, s, "key-0"); n != c.first {
				t.Errorf("the first record is %d instead of %d", n, c.first)
			}
			if v, err := s.Meta("name"); err != nil || string(v) != "value" {
				t.Errorf("named value: %q, %v", v, err)
			}
			stop()
			if left, _ := filepath.Glob(filepath.Join(c.dir, "table*")); len(left) != 1 {
				t.Errorf("there are %q", left)
			}
		})
	}
}

// TestCopyOfTheTable: a start removes tables that were not finished, or have been replaced, but not what somebody has put aside.
func TestCopyOfTheTable(t *testing.T) {
	dir := t.TempDir()
	s, stop := running(t, small(Options{Dir: dir}))
	put(t, s, "key", 1, 10)
	stop()
	for _, name := range []string{"table.bak", "table-of-monday", "table.2"} {
		if err := os.CopyFS(filepath.Join(dir, name), os.DirFS(filepath.Join(dir, "table"))); err != nil {
			t.Fatal(err)
		}
	}
	_, stop = running(t, small(Options{Dir: dir}))
	stop()
	left, _ := filepath.Glob(filepath.Join(dir, "table*"))
	for i := range left {
		left[i] = filepath.Base(left[i])
	}
	if want := []string{"table", "table-of-monday", "table.bak"}; !slices.Equal(left, want) {
		t.Errorf("there are %q, want %q", left, want)
	}
}

func TestBuildInADirectoryOfAnyName(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "node[1]")
	s, stop := running(t, small(Options{Dir: dir}))
	built(t, s, 100, true)
	stop()
	s, err := Open(small(Options{Dir: dir}))
	if err != nil {
		t.Fatal(err)
	}
	if n := got(t, s, "key-5"); n != 6 {
		t.Errorf("key-5: %d", n)
	}
	_ = s.Close()
}

func TestAbsentBeforeBuild(t *testing.T) {
	s, _ := running(t, small(Options{Dir: t.TempDir(), CacheBytes: 1 << 20}))
	if n := got(t, s, "key-5"); n != 0 {
		t.Fatal(n)
	}
	built(t, s, 100, true)
	if n := got(t, s, "key-5"); n != 6 {
		t.Errorf("key-5 is there, and found as %d", n)
	}
}
