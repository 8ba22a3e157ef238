package store

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"kai/node/internal/test/testwait"
)

// Nothing reads the damaged block but a compaction, which must neither copy nor drop it, because it holds a named
// value.
func TestDamageThatACompactionMeetsEndsTheVote(t *testing.T) {
	opts := small(Options{Dir: t.TempDir()})
	opts.MemTableBytes = 128 << 10
	s, stop := running(t, opts)
	const rowBytes = 3000
	written := 0
	fill := func(memTables int) {
		for ; written*rowBytes < memTables*int(opts.MemTableBytes); written++ {
			insist(t, "put", func() error {
				if err := tryPut(s, numberedKey(written), 1, rowBytes); !errors.Is(err, ErrFailed) {
					return err
				}
				return nil // the cause is checked below
			})
		}
	}
	const promise = "what no replica can return"
	meta(t, s, "fence", promise)
	fill(2)
	testwait.Until(t, "a file is flushed", func() bool { return s.Levels()[0].Tables > 0 })
	f, err := os.OpenFile(filepath.Join(opts.Dir, "table", "000001.sst"), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	content, err := io.ReadAll(f)
	if err != nil {
		t.Fatal(err)
	}
	_, err = f.WriteAt([]byte("damage"), int64(bytes.Index(content, []byte(promise))))
	if err = errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
	// Level 0 is due at 12 tables and full at 15. With more rows, a flush could wait for room, and Close would fail.
	fill(13)
	testwait.Until(t, "the store fails", func() bool { return s.Failure() != nil })
	if !errors.Is(s.Failure(), ErrTableDamaged) {
		t.Error(s.Failure())
	}
	stop()
	if _, err := openStore(opts); !errors.Is(err, ErrTableDamaged) {
		t.Errorf("the next start: %v", err)
	}
}
