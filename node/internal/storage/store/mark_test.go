package store

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/test/memstore"
)

// Only a later batch proves that a damaged one was complete, so an idle store writes one.
func TestDamageToTheLastWriteIsNoticed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := emptyDisk()
		s, _ := running(t, small(Options{Disk: disk, Table: memstore.NewTable(), MarkAfter: 100 * time.Millisecond}))
		for round, key := range []string{"first-key", "second-key"} {
			put(t, s, key, 1, 0)
			synctest.Sleep(200 * time.Millisecond)
			crashed := disk.Clone()
			flip := func(b []byte) { b[bytes.Index(b, []byte(key))] ^= 1 }
			if err := crashed.Corrupt(segmentName(1), flip); err != nil {
				t.Fatal(err)
			}
			if have, err := recovered(t, crashed, []string{key}); have != 1 || err != nil {
				t.Errorf("the start has not corrected an acknowledged write: %v", err)
			}
			time.Sleep(time.Minute)
			if n := s.Stats().Batches; n != 2*int64(round+1) {
				t.Errorf("%d batches for %d writes", n, round+1)
			}
		}
	})
}
