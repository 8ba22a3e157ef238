package store

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/test/memstore"
)

// oneStep is a table whose pass is one step.
type oneStep struct {
	*memstore.Table
	read, deadPercent int64
	taken             atomic.Bool
}

func (r *oneStep) garbage(func(int64) bool) (garbage, size int64, err error) {
	return r.deadPercent, 100, nil
}

func (r *oneStep) reclaim(p pass) error {
	if p.Enough(false, r.read) {
		return errEnough
	}
	r.taken.Store(true)
	return nil
}

// Badger writes through memory maps, so a step that runs out of space ends the process.
func TestFullDiskTakesOnlyStepsThatFit(t *testing.T) {
	const memTable, reserve = 64 << 10, 64 // the other sizes are in memtables
	for name, c := range map[string]struct {
		free, read, deadPercent int64
		want                    bool
	}{
		"level 0 and the base level fit":       {36, 31, 0, true},
		"they do not fit":                      {30, 31, 90, false},
		"the pass could make level 0 due":      {30, 2, 90, false},
		"a file overlaps many live rows":       {60, 200, 10, false},
		"a file overlaps mostly deleted rows":  {60, 200, 95, true},
		"even the few live rows are too large": {60, 2000, 95, false},
	} {
		t.Run(name, func(t *testing.T) {
			table := &oneStep{read: c.read * memTable, deadPercent: c.deadPercent}
			change := func(o *Options) {
				table.Table = o.Table.(*memstore.Table)
				o.Table, o.MemTableBytes, o.ReserveBytes = table, memTable, reserve*memTable
			}
			bubble(t, change, func(t *testing.T, _ *Store, disk *memstore.Disk, _ *memstore.Table) {
				time.Sleep(time.Second)
				disk.SetFree(c.free * memTable)
				time.Sleep(time.Minute)
				if taken := table.taken.Load(); taken != c.want {
					t.Errorf("step taken: %v", taken)
				}
			})
		})
	}
}

// Another program has taken part of the reserve. A partition that has moved away must still give its space back.
func TestDropOnADiskThatSomethingElseFilled(t *testing.T) {
	const memTable, reserve = 64 << 10, 64
	for free, want := range map[int64]error{40: nil, 30: ErrFull} {
		change := func(o *Options) { o.MemTableBytes, o.ReserveBytes = memTable, reserve*memTable }
		bubble(t, change, func(t *testing.T, s *Store, disk *memstore.Disk, _ *memstore.Table) {
			put(t, s, "key", 1, 0)
			s.flush()
			time.Sleep(2 * time.Second)
			disk.SetFree(free * memTable)
			time.Sleep(2 * time.Second)
			p, _ := place([]byte("key"))
			_, _, err := s.Drop(p, nil)
			if dropped := got(t, s, "key") == 0; !errors.Is(err, want) || dropped != (want == nil) {
				t.Errorf("%d memtables free: dropped: %v, error: %v", free, dropped, err)
			}
		})
	}
}
