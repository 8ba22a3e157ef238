package store

import (
	"fmt"
	"testing"

	"kai/node/internal/test/memstore"
	"kai/node/internal/test/testwait"
)

// pausedTable applies nothing that holds records until resume is closed.
type pausedTable struct {
	Table
	resume chan struct{}
}

func (p pausedTable) Apply(rows []Row) error {
	if len(rows) > 0 && rows[0].Key[0] == spaceRecord {
		<-p.resume
	}
	return p.Table.Apply(rows)
}

func TestBacklogIsReportedBeforeCommitsStall(t *testing.T) {
	table := pausedTable{memstore.NewTable(), make(chan struct{})}
	s, _ := running(t, small(Options{Disk: emptyDisk(), Table: table, HeadroomBytes: 16 << 10}))
	n := 0
	for ; !s.Backlogged(); n++ {
		put(t, s, fmt.Sprint("key", n), 1, 400)
	}
	for i := range 10 {
		put(t, s, fmt.Sprint("late", i), 1, 400)
	}
	if stalls := s.Stats().Stalls; n < 30 || stalls > 0 {
		t.Errorf("backlogged after %d writes, with %d stalls", n, stalls)
	}
	close(table.resume)
	testwait.Until(t, "the backlog ends", func() bool { return !s.Backlogged() })
}
