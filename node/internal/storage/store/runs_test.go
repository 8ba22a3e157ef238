package store

import (
	"testing"

	"kai/node/internal/test/memstore"
)

func TestRunsNameThePreviousRun(t *testing.T) {
	opts := small(Options{Disk: emptyDisk(), Table: memstore.NewTable()})
	s, stop := running(t, opts)
	none, first := s.Runs()
	stop()
	s, stop = running(t, opts)
	previous, second := s.Runs()
	if none != 0 || first == 0 || previous != first || second == first {
		t.Errorf("the runs are %d, %d and then %d, %d", none, first, previous, second)
	}
	stop()

	if err := s.amend(func(st *state) { st.Run = 0 }); err != nil { // as a start of release d30f2ac does
		t.Fatal(err)
	}
	s, _ = running(t, opts)
	if previous, _ := s.Runs(); previous != 0 {
		t.Errorf("the previous run is %d", previous)
	}
}
