package store

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/damage"
	"kai/node/internal/test/testwait"
	"kai/node/record"
)

const flippedKey = "key-1000"

// flippedTable returns a running store whose table has two flipped bits in the row with the given text.
func flippedTable(t *testing.T, text string, verifyEvery time.Duration) *Store {
	opts := Options{Dir: t.TempDir(), ReserveBytes: -1, Interval: true, VerifyEvery: verifyEvery}
	s, stop := running(t, opts)
	for i := range 2000 {
		put(t, s, fmt.Sprintf("key-%04d", i), uint64(1e6+i), 100)
	}
	promised := make(waiter, 1)
	s.PutMeta("fence", []byte("a promise"), promised)
	if err := <-promised; err != nil {
		t.Fatal(err)
	}
	stop()
	s, err := openStore(opts)
	if err != nil {
		t.Fatal(err)
	}
	s.WatchDamage(func(ring.Partition, damage.Kind) {})
	names, _ := filepath.Glob(filepath.Join(opts.Dir, "table", "*.sst"))
	content, err := os.ReadFile(names[0])
	if err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(names[0], os.O_WRONLY, 0)
	if err == nil {
		at := bytes.Index(content, []byte(text))
		_, err = f.WriteAt([]byte{content[at] ^ 3}, int64(at))
	}
	if err = errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
	begun(t, s)
	return s
}

func TestDamagedBlockIsLeftToRepair(t *testing.T) {
	s := flippedTable(t, "1001000 ", 50*time.Millisecond)
	p, hash := place([]byte(flippedKey))
	testwait.Until(t, "the daily check finds the damage", func() bool { return s.HasLost(p) })
	if _, _, err := s.Get(nil, p, hash, []byte(flippedKey)); !errors.Is(err, record.ErrCorrupt) {
		t.Fatalf("get: %v", err)
	}
	if err := errors.Join(s.DiscardDamage(p), s.Failure()); err != nil {
		t.Fatal(err)
	}
	// Whichever partition has lost a key to the block must say so.
	var missing []ring.Partition
	for i := range 2000 {
		if key := fmt.Sprintf("key-%04d", i); got(t, s, key) == 0 {
			q, _ := place([]byte(key))
			missing = append(missing, q)
		}
	}
	if len(missing) == 0 || len(missing) > 40 || slices.ContainsFunc(missing, func(q ring.Partition) bool {
		return !s.HasLost(q)
	}) {
		t.Fatalf("the missing keys are in the partitions %v", missing)
	}
	unpaced := func(time.Duration) error { return nil }
	if err := errors.Join(s.AcceptContents(p), s.checkValues(p), s.verify(unpaced)); err != nil {
		t.Fatal(err)
	}
}

func TestDropPassesADamagedBlock(t *testing.T) {
	s := flippedTable(t, "1001000 ", -1)
	p, _ := place([]byte(flippedKey))
	if _, _, err := s.Drop(p, nil); err != nil || s.HasLost(p) {
		t.Fatalf("drop: %v; lost: %v", err, s.HasLost(p))
	}
	if err := s.Scan(p, nil, func(key, _ []byte) error { return fmt.Errorf("%s is left", key) }); err != nil {
		t.Fatal(err)
	}
}

func TestBlockWithTheNodesStateIsNotDiscarded(t *testing.T) {
	s := flippedTable(t, "a promise", -1)
	if err := s.DiscardDamage(0); !errors.Is(err, ErrTableDamaged) || s.Failure() == nil {
		t.Fatalf("discard: %v; failure: %v", err, s.Failure())
	}
}
