package datadir

import (
	"testing"
	"time"
)

// Room that comes back is told of when it is enough for what moves at a time: else it would be full again before that has come.
func TestRoomComesBack(t *testing.T) {
	var r space
	need := func() int64 { return 100 }
	for i, step := range []struct {
		left          int64
		changed, full bool
	}{{50, false, false}, {1, false, false}, {0, true, true}, {-5, false, true}, {60, false, true}, {100, false, true}, {101, true, false}, {1, false, false}, {-1, true, true}} {
		if changed := r.update(step.left, 0, need); changed != step.changed || r.full != step.full {
			t.Errorf("step %d: changed %v, full %v", i, changed, r.full)
		}
	}
}

// A node whose disk hangs is given nothing: partitions on their way to it would keep all others of the cluster from moving. Once the disk answers, room is as before, be it little.
func TestNothingMovesToADiskThatHangs(t *testing.T) {
	var r space
	need := func() int64 { return 100 }
	for i, step := range []struct {
		left          int64
		waits         time.Duration
		changed, full bool
	}{{50, 10 * time.Second, false, false}, {50, time.Minute, true, true}, {500, 2 * time.Minute, false, true}, {50, 0, true, false}, {0, time.Minute, true, true}, {50, 0, false, true}, {101, time.Minute, false, true}, {101, 0, true, false}} {
		if changed := r.update(step.left, step.waits, need); changed != step.changed || r.full != step.full {
			t.Errorf("step %d: changed %v, full %v", i, changed, r.full)
		}
	}
}
