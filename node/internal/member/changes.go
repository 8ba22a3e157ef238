package member

import (
	"kai/node/internal/replication/replica"
	"kai/node/internal/storage/changelog"
)

const (
	// changeIndexBytes and changeLogBytes bound the memory of the change index, and the part that its log takes.
	changeIndexBytes, changeLogBytes = 128 << 20, 16 << 20
	// changeLogDisk is what the change log may always take of a disk with room.
	changeLogDisk = 64 << 20
)

// wireChanges divides the memory for recent changes. Only snapshots need them to reach back further than memory does.
func (m *Member) wireChanges(d *DataPath, o *replica.Options) {
	memory := min(m.background().ChangeIndex, changeIndexBytes)
	o.ChangeIndexBytes = int(memory)
	if d.horizon == nil {
		return
	}
	logMemory := min(memory/2, changeLogBytes)
	o.ChangeIndexBytes -= int(logMemory)
	o.Changes = changelog.New(tuned(m, changelog.Options{
		Partitions: o.Partitions, MemoryBytes: logMemory, Logger: m.log, Now: m.clocks.Cluster,
		Create: func(start int64) (changelog.File, error) { return d.changeFiles.wrap(m.o.Checkpoint.Create, start) },
		Since:  d.horizon.Covered,
		// A log of half the data costs a snapshot about as much as a comparison of all records.
		DiskBytes: func(size int64) int64 { return min(max(m.dataBytes()/2, changeLogDisk), m.room()/4+size/4) },
	}))
	d.changes, d.changeFiles.Files = o.Changes, m.o.Checkpoint
	d.add("change log", o.Changes.Run)
}
