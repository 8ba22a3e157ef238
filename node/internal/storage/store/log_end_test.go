package store

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"kai/node/internal/test/mutant"
)

// copyWithOlderLog returns the directory of a store that crashed after two writes, with the log as of the first.
func copyWithOlderLog(t *testing.T) string {
	dir, older, crashed := t.TempDir(), t.TempDir(), t.TempDir()
	s, stop := running(t, small(Options{Dir: dir}))
	put(t, s, "first", 1, 0)
	segment := filepath.Join("log", segmentName(1))
	before, err := os.ReadFile(filepath.Join(dir, segment))
	put(t, s, "second", 2, 0)
	s.Abort()
	stop()
	err = errors.Join(err, s.noteLogEnd(new(position)))
	err = errors.Join(err, os.CopyFS(older, os.DirFS(dir)), os.CopyFS(crashed, os.DirFS(dir)))
	if err = errors.Join(err, os.WriteFile(filepath.Join(older, segment), before, 0o600)); err != nil {
		t.Fatal(err)
	}
	if whole, _ := running(t, small(Options{Dir: crashed})); got(t, whole, "second") != 2 {
		t.Fatal("the crash alone has lost a write")
	}
	return older
}

func openWithOlderLog(t *testing.T) error {
	dir := copyWithOlderLog(t)
	for range 2 { // the first attempt must not remove the evidence
		s, err := openStore(small(Options{Dir: dir}))
		if err == nil {
			return errors.Join(errors.New("the store opens without an acknowledged write"), s.Close())
		}
		if !errors.Is(err, ErrLogCorrupt) {
			return err
		}
	}
	return nil
}

func TestOlderLogIsRefused(t *testing.T) {
	if err := openWithOlderLog(t); err != nil {
		t.Error(err)
	}
}

func TestMutantOfTheLogEnd(t *testing.T) {
	mutant.Catch(t, "without an acknowledged write", func() error { return openWithOlderLog(t) }, "store.LogEnd")
}

// A crash may tear the note, and earlier releases leave it behind when they empty a directory.
func TestLogEndOfAnotherRunOrTornIsIgnored(t *testing.T) {
	note, err := os.ReadFile(filepath.Join(copyWithOlderLog(t), logEndName))
	if err != nil {
		t.Fatal(err)
	}
	for _, content := range [][]byte{note, note[:10], nil} {
		opts := small(Options{Dir: t.TempDir()})
		for range 2 {
			if err := os.WriteFile(filepath.Join(opts.Dir, logEndName), content, 0o600); err != nil {
				t.Fatal(err)
			}
			s, err := openStore(opts)
			if err != nil {
				t.Fatalf("with a note of %d bytes: %v", len(content), err)
			}
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
		}
	}
}
