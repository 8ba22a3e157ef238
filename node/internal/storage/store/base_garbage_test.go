package store

import (
	"testing"
	"testing/synctest"

	"kai/node/internal/test/memstore"
)

func TestGarbageOfBaseFilesOutlastsCleanStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		opts := withBases(Options{Disk: emptyDisk(), Table: memstore.NewTable()})
		opts.Bases.FileBytes = 1 << 20
		s, stop := running(t, opts)
		if err := attach(s, allKeys(1)); err != nil {
			t.Fatal(err)
		}
		// No run changes enough keys for a scan of its own.
		const perRun = baseKeys / 10
		sawGarbage := false
		for key := 0; key < baseKeys && s.Stats().BaseBytes > 0; {
			for range perRun {
				if err := write(s, numberedKey(key), 2); err != nil {
					t.Fatal(err)
				}
				key++
			}
			settle(s)
			garbage := s.Stats().BaseGarbage
			stop()
			s, stop = running(t, opts)
			if st := s.Stats(); st.BaseBytes > 0 && s.bases.needsScan(basePartition) || st.BaseGarbage != garbage {
				t.Fatalf("after %d keys, the restart has forgotten %d bytes of garbage, or must scan", key, garbage)
			}
			sawGarbage = sawGarbage || garbage > 0
		}
		if left := s.Stats().BaseBytes; left > 0 || !sawGarbage {
			t.Errorf("%d bytes of superseded files are left; garbage was seen: %t", left, sawGarbage)
		}
		stop()
	})
}

func TestUnreadableGarbageNoteMeansAScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _, stop := oneFile(t)
		defer stop()
		note := s.bases.garbageNote()
		clear(s.bases.unscanned)
		for _, bad := range []string{"", "not base64", note[:len(note)-4]} {
			if s.bases.recallGarbage(bad); !s.bases.needsScan(basePartition) {
				t.Errorf("the note %q has spared a scan", bad)
			}
		}
	})
}
