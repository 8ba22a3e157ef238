package drain

import (
	"context"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/cluster"
)

// Disk is what WatchDisk observes and announces.
type Disk struct {
	// Waiting returns how long the current commit has waited for the disk. It must not block.
	Waiting func() time.Duration
	// Limit is the wait from which the disk counts as hung.
	Limit time.Duration
	// SetHung gossips whether it does. It must not block.
	SetHung func(bool)
}

// WatchDisk announces a hung disk until ctx ends. It does no I/O. A later call continues where this one ended.
//
// The node's process still answers, so its peers never declare it dead. After ReplaceAfter it therefore asks to be
// drained, which the planners of all releases obey. It withdraws the request when the disk responds again.
func (d *Drainer) WatchDisk(ctx context.Context, disk Disk) {
	for beat.Wait(ctx, d.o.Timing.Survey) {
		waiting, since := disk.Waiting(), d.hungSince.Load()
		hung, hangs := since != nil, waiting >= disk.Limit
		// A process that was paused sees a long wait until its commit ends, so the hang must outlast a whole period.
		abandoned := hung && hangs && waiting >= d.o.ReplaceAfter && time.Since(*since) >= d.o.Timing.Survey
		switch {
		case hangs && !hung:
			d.hungSince.Store(new(time.Now()))
			disk.SetHung(true)
		case hung && !hangs:
			d.hungSince.Store(nil)
			disk.SetHung(false)
		}
		if d.abandoned.Load() == abandoned {
			continue
		}
		d.mu.Lock()
		d.abandoned.Store(abandoned)
		d.announce()
		d.mu.Unlock()
		if abandoned {
			d.o.Logger.Error("the disk has not responded for KAI_REPLACE_AFTER: other nodes take over this node's "+
				"partitions; check the disk and see kai doctor", "waiting", waiting.Round(time.Second).String())
		} else {
			d.o.Logger.Info("the disk responds again: this node may hold partitions")
		}
	}
}

// probeMeta names the empty value that ProbeDisk writes.
const probeMeta = "probe"

// ProbeDisk commits a value every second until ctx ends. WatchDisk sees a hang only while a commit waits, and a bulk
// load makes no commits.
func ProbeDisk(ctx context.Context, meta cluster.Meta) {
	for beat.Sleep(ctx, time.Second) {
		_ = cluster.PutMeta(ctx, meta, probeMeta, nil) // the store reports its own failures
	}
}

// announce gossips whether this node should hold no partitions. The caller holds d.mu.
func (d *Drainer) announce() {
	d.o.Gossip.SetDraining(d.draining.Load() || d.abandoned.Load())
	// A node that loses its vote announces a drain too, and may have done so just now.
	if c := d.cluster.Load(); c != nil && !c.Replica.Voting() {
		d.o.Gossip.SetDraining(true)
	}
}

// DiskHangs reports whether WatchDisk last found the disk hung.
func (d *Drainer) DiskHangs() bool { return d.hungSince.Load() != nil }
