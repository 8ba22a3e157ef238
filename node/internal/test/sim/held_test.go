package sim

import (
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/record"
)

// TestHeldIsWhatTheDiskHas: however nodes restarted, partitions moved and records were deleted and purged, each node can tell
// how many records it has, and of how many bytes.
func TestHeldIsWhatTheDiskHas(t *testing.T) {
	s := with(base(""), func(s *Scenario) {
		moving(s)
		purging(s)
		s.Trouble.Moves, s.Trouble.Crashes, s.Trouble.Partitions = true, true, true
	})
	looked, records := 0, uint64(0)
	var nodes excuses
	s.End = func(c *Cluster) {
		time.Sleep(5 * time.Second)
		for _, n := range c.nodes {
			life := n.current()
			skipped := life == nil || !life.alive() || life.moves()
			nodes.count(skipped)
			if skipped {
				continue // what is on its way here is counted when it has come
			}
			passes := &life.Repairer.Counters().Passes // of its own; the second from now begins after all of the above
			for last := passes.Load() + 2; passes.Load() < last; {
				time.Sleep(time.Second)
			}
			gotRecords, gotBytes := life.Replica.Held()
			wantRecords, wantBytes := n.disk.holds()
			if gotRecords != wantRecords || gotBytes != wantBytes {
				t.Errorf("seed %d, node %d: %d records of %d bytes, want %d of %d", c.Seed, n.index, gotRecords, gotBytes, wantRecords, wantBytes)
			}
			looked++
			records += wantRecords
		}
	}
	eachSeed(t, shareOfSeeds(1000, 8), s.trial)
	nodes.limit(t, "nodes were down or in a move", 50)
	if t.Logf("%d nodes with %d records", looked, records); !replaying() && (looked < 20 || records < 20) {
		t.Error("too few to say anything")
	}
}

// moves reports whether a partition moves to or from this node.
func (i *incarnation) moves() bool {
	for p := range i.c.Partitions {
		if c := i.Table.Configuration(ring.Partition(p)); c.Has(i.id) && len(c.Next) > 0 {
			return true
		}
	}
	return false
}

func (d *disk) holds() (records, bytes uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for key, enc := range d.records {
		if n := record.Holds([]byte(key), enc); n > 0 {
			records++
			bytes += uint64(n)
		}
	}
	return records, bytes
}
