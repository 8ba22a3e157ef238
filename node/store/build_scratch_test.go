package store

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestScratchLeavesNothingBehind(t *testing.T) {
	s, err := Open(small(Options{Dir: t.TempDir()})) // not running, so that nothing resets noSpace
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = s.Close() }()
	b := built(t, s, 10, false)
	f, err := b.Scratch()
	if err != nil {
		t.Fatal(err)
	}
	written, read := bytes.Repeat([]byte("scratch!"), 2048), make([]byte, 8192)
	if _, err := f.Write(written); err != nil {
		t.Fatal(err)
	}
	f.Free(0, 8192)
	if _, err := f.ReadAt(read, 8192); err != nil || !bytes.Equal(read, written[8192:]) {
		t.Errorf("the range after a freed one has changed: %v", err)
	}
	if names, _ := filepath.Glob(filepath.Join(b.table.Dir(), "scratch*")); len(names) > 0 {
		t.Errorf("a crash would leave %q", names)
	}
	s.noSpace.Store(true)
	if _, err := f.Write(written); !errors.Is(err, ErrFull) {
		t.Errorf("a write into the reserve: %v", err)
	}
	if b.Discard(); !errors.Is(f.Close(), os.ErrClosed) {
		t.Error("Discard has left the file open")
	}
}
