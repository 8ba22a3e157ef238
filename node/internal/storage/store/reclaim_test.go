package store

import (
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/test/memstore"
)

// reclaiming counts how often it was asked for room.
type reclaiming struct {
	*memstore.Table
	times, samples atomic.Int32
	dead           atomic.Int64 // what samples find
	long           bool         // it takes until it is told that it is enough
}

func (r *reclaiming) garbage(func(int64) bool) (garbage, size int64, err error) {
	r.samples.Add(1)
	return r.dead.Load(), r.dead.Load(), nil
}

func (r *reclaiming) reclaim(p pass) error {
	r.times.Add(1)
	for r.long {
		if time.Sleep(time.Second); p.Enough(true, 0) {
			return errEnough
		}
	}
	return nil
}

// A full disk gets room by what is purged, and is left alone when nothing more is.
func TestFullDiskReclaims(t *testing.T) {
	table := &reclaiming{}
	change := func(o *Options) {
		table.Table = o.Table.(*memstore.Table)
		o.Table, o.ReserveBytes = table, 64<<10
	}
	bubble(t, change, func(t *testing.T, s *Store, disk *memstore.Disk, _ *memstore.Table) {
		asked := func(want int32) {
			t.Helper()
			time.Sleep(time.Minute)
			if n := table.times.Swap(0); n != want {
				t.Errorf("asked %d times, want %d", n, want)
			}
		}
		put(t, s, "a", 1, 0)
		asked(0)
		disk.SetFree(64<<10 - 1)
		asked(1) // an earlier life may have purged some
		purge(t, s, "a")
		asked(1)
		asked(0)
	})
}

// It ends when others can write again, and when the node is to stop, and goes on when the disk is full again.
func TestReclaimGivesWay(t *testing.T) {
	table := &reclaiming{long: true}
	change := func(o *Options) {
		table.Table = o.Table.(*memstore.Table)
		o.Table, o.ReserveBytes = table, 64<<10
	}
	bubble(t, change, func(t *testing.T, s *Store, disk *memstore.Disk, _ *memstore.Table) {
		room := func(bytes int64) {
			disk.SetFree(bytes)
			time.Sleep(30 * time.Second)
		}
		room(64<<10 - 1)
		room(1 << 20)
		time.Sleep(time.Hour)
		if n := table.times.Load(); n != 1 {
			t.Errorf("begun %d times", n)
		}
		room(64<<10 - 1)
		if n := table.times.Load(); n != 2 {
			t.Errorf("begun %d times", n)
		}
	})
}
