package store

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"kai/node/record"
)

// rotated is a killed process's directory, in which one of Badger's memtables is full and not flushed, and what was acknowledged, the last of
// it under the key last.
func rotated(t *testing.T) (dir string, want map[string]uint64, last string) {
	t.Helper()
	opts := small(Options{Dir: t.TempDir()})
	s, err := openStore(opts)
	if err != nil {
		t.Fatal(err)
	}
	ran := make(chan error, 1)
	go func() { ran <- s.Run(t.Context()) }()
	want = map[string]uint64{}
	write := func(from, to uint64) {
		for n := from; n < to; n++ {
			last = fmt.Sprint("key-", n%900)
			put(t, s, last, n, 3000)
			want[last] = n
		}
	}
	write(1, 1200)
	// Directories of their names keep table files from being made.
	for i := range 300 {
		_ = os.Mkdir(filepath.Join(opts.Dir, "table", fmt.Sprintf("%06d.sst", i)), 0o700)
	}
	write(1200, 1600)
	s.Abort()
	if err := <-ran; err != nil {
		t.Fatal(err)
	}
	dir = copyDir(t, opts.Dir)
	for _, at := range []string{dir, opts.Dir} {
		for i := range 300 {
			name := filepath.Join(at, "table", fmt.Sprintf("%06d.sst", i))
			if info, err := os.Stat(name); err == nil && info.IsDir() {
				_ = os.Remove(name)
			}
		}
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if logs, _ := filepath.Glob(filepath.Join(dir, "table", "*.mem")); len(logs) < 2 {
		t.Fatalf("no memtable waits to be flushed: %q", logs)
	}
	return dir, want, last
}

// spoil damages a file as a disk does that flips a bit, or has lost a block or the end of it; in zeros nothing is to be spoilt.
func spoil(t *testing.T, name string, rng *rand.Rand) string {
	t.Helper()
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	end := len(b)
	for end > 0 && b[end-1] == 0 {
		end--
	}
	if end == 0 {
		return "nothing"
	}
	at := rng.IntN(end)
	if rng.IntN(3) == 0 {
		at = end - 1 - rng.IntN(min(end, 64))
	}
	var what string
	switch rng.IntN(3) {
	case 0:
		b[at] ^= 1 << rng.IntN(8)
		what = "bit flipped"
	case 1:
		at &^= 4095
		clear(b[at:min(at+4096, len(b))])
		what = "block of zeros"
	case 2:
		b, what = b[:at], "cut"
	}
	if err := os.WriteFile(name, b, 0o600); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("%s at %d of %d", what, at, end)
}

// TestDamagedFiles: whatever is damaged between a crash and the next start, a record is there as it was acknowledged, or the store says that it is damaged, and what
// to do. Only the last batch of the log may be taken for one that was never acknowledged.
func TestDamagedFiles(t *testing.T) {
	dir, want, last := rotated(t)
	n := want[last]
	var files []string
	if err := filepath.WalkDir(dir, func(name string, d fs.DirEntry, err error) error {
		if !d.IsDir() {
			files = append(files, strings.TrimPrefix(name, dir))
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	for seed := range 4 * len(files) {
		bad, name := copyDir(t, dir), files[seed%len(files)]
		what := name + ": " + spoil(t, filepath.Join(bad, name), rand.New(rand.NewPCG(uint64(seed), 5)))
		if strings.HasSuffix(name, segmentSuffix) {
			delete(want, last)
		}
		opensWhole(t, bad, what, want)
		_ = os.RemoveAll(bad)
		want[last] = n
	}
	// Badger removes the table files that a manifest without its end does not name.
	bad := copyDir(t, dir)
	manifest := filepath.Join(bad, "table", "MANIFEST")
	info, err := os.Stat(manifest)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(manifest, info.Size()-1); err != nil {
		t.Fatal(err)
	}
	opensWhole(t, bad, "manifest without its end", want)
}

// opensWhole demands that dir holds what is wanted, or that this is told.
func opensWhole(t *testing.T, dir, what string, want map[string]uint64) {
	t.Helper()
	s, err := openStore(small(Options{Dir: dir}))
	if err != nil {
		if !strings.Contains(err.Error(), whatToDo) {
			t.Errorf("%s: does not say what to do: %v", what, err)
		}
		return
	}
	defer s.Close()
	lost := 0
	for key, n := range want {
		p, h := place([]byte(key))
		enc, found, err := s.Get(nil, p, h, []byte(key))
		if err != nil && !errors.Is(err, record.ErrCorrupt) {
			t.Errorf("%s: %s: %v", what, key, err)
		}
		if err == nil && !s.HasLost(p) && (!found || uint64(record.PeekBallot(enc).Stamp) != n) {
			lost++
		}
	}
	if lost > 0 && s.table.Verify(unpaced) == nil { // which finds it within VerifyEvery
		t.Errorf("%s: %d records are absent or old, and nobody says why", what, lost)
	}
}

// TestTableThatCannotBeOpened: who cannot start says what to do, whatever file is to blame.
func TestTableThatCannotBeOpened(t *testing.T) {
	dir := t.TempDir()
	s, stop := running(t, small(Options{Dir: dir}))
	for i := range 40 {
		put(t, s, "key", uint64(i+1), 3000)
	}
	stop()
	for _, name := range []string{"000001.sst", "MANIFEST", "KEYREGISTRY"} {
		bad := copyDir(t, dir)
		path := filepath.Join(bad, "table", name)
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		clear(b[len(b)/2:])
		if err := os.WriteFile(path, b, 0o600); err != nil {
			t.Fatal(err)
		}
		if name == "KEYREGISTRY" { // it holds nothing, and is made again
			if s, _ := running(t, small(Options{Dir: bad})); got(t, s, "key") != 40 {
				t.Errorf("%s: the record is lost", name)
			}
			continue
		}
		if _, err := openStore(small(Options{Dir: bad})); err == nil || !strings.Contains(err.Error(), whatToDo) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
