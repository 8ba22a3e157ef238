package store

import (
	"archive/zip"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"kai/node/internal/test/testwait"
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
