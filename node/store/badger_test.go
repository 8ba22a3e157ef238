package store

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"kai/node/internal/test/testwait"
)

// Nothing reads the damaged block but a compaction, which must neither copy nor drop it.
func TestDamageThatACompactionMeetsEndsTheVote(t *testing.T) {
	opts := small(Options{Dir: t.TempDir()})
	opts.MemTableBytes = 128 << 10
	s, stop := running(t, opts)
	written := 0
	write := func() error {
		written++
		return tryPut(s, numberedKey(written), 1, 3000)
	}
	testwait.Until(t, "a file is flushed", func() bool { return write() == nil && s.Levels()[0].Tables > 0 })
	f, err := os.OpenFile(filepath.Join(opts.Dir, "table", "000001.sst"), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt([]byte("damage"), 40_000); errors.Join(err, f.Close()) != nil {
		t.Fatal(err)
	}
	testwait.Until(t, "level 0 is due", func() bool {
		return errors.Is(write(), ErrFailed) || s.Levels()[0].Tables >= 12
	})
	testwait.Until(t, "the store fails", func() bool { return s.Failure() != nil })
	if !errors.Is(s.Failure(), ErrTableDamaged) {
		t.Error(s.Failure())
	}
	stop()
	if _, err := Open(opts); !errors.Is(err, ErrTableDamaged) {
		t.Errorf("the next start: %v", err)
	}
}
