package store

import (
	"archive/zip"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"kai/node/internal/base/ring"
	"kai/node/internal/test/testwait"
	"kai/node/record"
)

// releasedBuild returns a copy of a data directory that the store of a release has written. It put the named value
// "name", restarted, and built counted(numberedKey(i), i+1) for 200 keys in two streams. Every other record has 1,000
// bytes of padding, and lies in a blob file from 0.6.0 on. In 0.6.0-killed, the process ended before Finish.
func releasedBuild(t *testing.T, name string) (dir string) {
	t.Helper()
	archive, err := zip.OpenReader("testdata/built.zip")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = archive.Close() }()
	files, err := fs.Sub(archive, name)
	if err != nil {
		t.Fatal(err)
	}
	dir = t.TempDir()
	if err := os.CopyFS(dir, files); err != nil {
		t.Fatal(err)
	}
	return dir
}

func wantOnlyTable(t *testing.T, s *Store, name string) {
	t.Helper()
	if v, err := s.Meta("name"); err != nil || string(v) != "value" {
		t.Errorf("named value: %q, %v", v, err)
	}
	if left, _ := filepath.Glob(filepath.Join(s.opts.Dir, "table*")); len(left) != 1 || filepath.Base(left[0]) != name {
		t.Errorf("the tables are %q, want only %s", left, name)
	}
}

func TestOpensWhatReleasesBuilt(t *testing.T) {
	for release, blobBytes := range map[string]int64{"0.1.0": 0, "0.6.0": 100 * 1000} {
		t.Run(release, func(t *testing.T) {
			opts := small(Options{Dir: releasedBuild(t, release)})
			want := map[string]uint64{}
			for i := range 200 {
				want[numberedKey(i)] = uint64(i + 1)
			}
			for run := range 2 {
				s, stop := running(t, opts)
				wantOnlyTable(t, s, "table.1")
				wantRecords(t, s, want)
				if err := s.verify(unpaced); err != nil {
					t.Error(err)
				}
				if st := s.Stats(); st.BlobBytes < blobBytes || run == 0 && st.BlobGarbage != 0 {
					t.Errorf("the blob files have %d bytes, and %d of garbage", st.BlobBytes, st.BlobGarbage)
				}
				put(t, s, numberedKey(0), 9000, 100)
				want[numberedKey(0)] = 9000
				stop()
			}
		})
	}
}

func TestRemovesWhatAReleaseLeftUnfinished(t *testing.T) {
	dir := releasedBuild(t, "0.6.0-killed")
	if len(blobNames(t, dir)) == 0 {
		t.Fatal("the build has left no blob files")
	}
	s, _ := running(t, blobOptions(dir))
	wantOnlyTable(t, s, "table")
	wantRecords(t, s, map[string]uint64{})
	signal(s.collectWake)
	testwait.Until(t, "the files of an unfinished build are removed", func() bool {
		return len(blobNames(t, dir)) == 0
	})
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

// TestCopyOfTheTable: a start removes tables that were not finished, or have been replaced, but not what
// somebody has put aside.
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

func TestOpensABuiltTableInADirectoryOfAnyName(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "node[1]")
	if err := os.CopyFS(dir, os.DirFS(releasedBuild(t, "0.6.0"))); err != nil {
		t.Fatal(err)
	}
	s, _ := running(t, small(Options{Dir: dir}))
	if n := got(t, s, numberedKey(5)); n != 6 {
		t.Errorf("the record is %d, want 6", n)
	}
}
