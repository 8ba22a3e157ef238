package sim

import (
	"cmp"
	"context"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/load"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/cluster/timekeeper"
	"kai/node/internal/cluster/topology"
	"kai/node/internal/frontend/keyspace"
	"kai/node/internal/lifecycle/drain"
	"kai/node/internal/member"
	"kai/node/internal/replication/quorum"
	"kai/node/internal/replication/repair"
	"kai/node/internal/replication/replica"
	"kai/node/internal/storage/changelog"
	"kai/node/internal/test/memstore"
)

const (
	// retryPause replaces the components' retry intervals, which are longer than a whole history.
	retryPause = 10 * time.Millisecond
	// simHints is so few that some hints are dropped.
	simHints = 4
)

// adjustment is a test's change of some options. Adjustments form a list, so that Config stays comparable.
type adjustment struct {
	earlier *adjustment
	change  func(inc *incarnation, options any)
}

// adjust has every incarnation pass its options of type T to change, after the simulator's own settings and earlier
// adjustments. T is member.Options, or any type that member.Options.Tune receives.
func adjust[T any](cfg *Config, change func(*incarnation, *T)) {
	cfg.adjustments = &adjustment{cfg.adjustments, func(inc *incarnation, options any) {
		if o, ok := options.(*T); ok {
			change(inc, o)
		}
	}}
}

func (a *adjustment) apply(inc *incarnation, options any) {
	if a != nil {
		a.earlier.apply(inc, options)
		a.change(inc, options)
	}
}

// tune is the incarnation's member.Options.Tune. It shrinks intervals and tables to the scale of a history.
func (i *incarnation) tune(options any) {
	c := i.c
	offset := time.Duration(i.index) * time.Microsecond // keeps the nodes' timers from coinciding
	switch o := options.(type) {
	case *member.Task:
		i.tuneTask(o)
	case *member.Clocks:
		if !c.KeepsTime {
			o.Now, o.Cluster = i.wall, i.wall
			o.Checked, o.Await = func() bool { return true }, func(context.Context, bool) {}
		}
	case *timekeeper.Options:
		o.Tick, o.Poll, o.Delay = c.Timeout/50+offset, c.Timeout/10, c.Timeout/2
	case *member.Seed:
		o.Initial, o.Hints = c.first, simHints
		if c.Snapshots || c.Begins > 0 {
			o.Snapshots = snapshotReader{i}
		}
	case *member.GenerationWait:
		if c.Snapshots { // the modelled bucket has no registry
			o.Patience, o.Vouched = 0, func() bool { return true }
		}
	case *replica.Options:
		o.PromiseSlots, o.ChangeIndexBytes = 256, 1 // the index keeps 18 writes a leaf
	case *changelog.Options:
		o.MemoryBytes = 4 << 10
		o.Create = func(int64) (changelog.File, error) {
			return memstore.NewDisk(memstore.DiskOptions{}).Create("changes", 0)
		}
	case *quorum.Options:
		o.StickyKeys, o.WideAfter = 64, cmp.Or(c.WideAfter, -1)
		if c.Faults.Stall > 0 {
			o.Stamps = stalling{o.Stamps, i}
		}
		if o.Seed = mix(c.seed, 91, uint64(i.index), uint64(i.life)); !c.Repairing {
			o.Hinter = nil
		}
	case *repair.Options:
		o.Timeout, o.Pause, o.Rest = c.Timeout/10, cmp.Or(c.RepairPause, moverTick/3), 1
	case *placement.PacerOptions:
		o.Least = c.transferRate
	case *topology.Options:
		o.Tick, o.Timeout, o.SlotRetry, o.Tune = c.Tick+offset, c.Timeout/2, retryPause, i.tuneMover
		o.Connected = func() bool { return true } // simulated links have no connections
		if c.transferRate == 0 {
			o.Pacer = nil
		}
	case *keyspace.Options:
		o.Tick = cmp.Or(c.FlushTick, time.Second) + offset
	case *drain.Options:
		o.Timing.Tick, o.Timing.SurveyTimeout = 5*time.Millisecond+time.Duration(i.index), c.Timeout/2
		o.Timing.Settle, o.Timing.Shrink = gossipWithin, time.Second
	default:
		i.tuneBucket(options)
	}
	i.adjusted.apply(i, options)
}

// tuneBucket is the part of tune for the components that use the bucket.
func (i *incarnation) tuneBucket(options any) {
	c := i.c
	switch o := options.(type) {
	case *archive.HorizonOptions:
		o.Margin = snapshotMargin + 2*c.Skew
	case *archive.Options:
		i.source = archive.WithoutFlushed(o.Source, o.Eras)
		c.bucket.watch(o.Horizon)
	case *load.PreloadOptions:
		o.ClockMargin, o.Cooldown, o.SkipFor = snapshotMargin, retryPause, 0
	case *load.Options:
		if o.Retry = retryPause; c.Begins > 0 {
			o.Resumed = nil // the modelled bucket has no registry
		}
	}
}

// runs reports whether the cluster's nodes run a task. A scenario leaves off what it does not test, which keeps its
// histories cheap and lets it perform the task's steps itself.
func (c *Cluster) runs(task string) bool {
	switch task {
	case "links", "peers", "clients", "queries", "sampler", "zones", "disk space", "archive pacer":
		return false // they need sockets, or watch what is not simulated
	case "first quorums":
		return c.awaitsQuorums
	case "clock":
		return c.KeepsTime
	case "repair", "handoff":
		return c.Repairing
	case "topology":
		return c.Moving
	case "transfer pacer":
		return c.transferRate > 0
	case "keyspace":
		return c.FlushTick > 0
	case "archiver":
		return c.archives
	case "cluster version":
		// otherwise gossip is exact, and the version is final from the start
		return c.ReplaceAfter > 0
	case "readiness", "supply", "hung disk", "disk probe":
		return c.ReplaceAfter > 0 && c.Moving
	}
	return true
}

func (i *incarnation) tuneTask(t *member.Task) {
	switch run := t.Run; {
	case !i.c.runs(t.Name):
		t.Run = nil
	case t.Name == "data path": // a crash fails this task, which ends the member without a drain
		t.Run = func(context.Context) error { return cmp.Or(run(i.ctx), i.ctx.Err()) }
	case t.Name == "topology": // a real node exits and is restarted if its disk refuses to store the slot
		t.Run = func(ctx context.Context) error {
			for run(ctx) != nil && beat.Sleep(ctx, retryPause) {
			}
			return nil
		}
	}
}
