package archive

import (
	"context"
	"sync"
	"time"

	"kai/node/internal/cluster/placement"
)

// Rates are in bytes per second. Each byte counts twice (see backup.Options.GiveWay).
const (
	idleRate   = 4 << 30 // more than a node can do
	busyRate   = 3 << 19 // while the node serves requests, without a latency budget
	leastRate  = 1 << 20 // while client latency is elevated
	busyTarget = 90 * time.Minute
	// inflowLead is the least rate for each byte of expiring records that arrives, measured over inflowWindow or more.
	inflowLead   = 4
	inflowWindow = 30 * time.Second
)

// NewPacer returns the pacer for Options.Pacer, which the caller runs. See placement.PacerOptions.
func NewPacer(budget time.Duration, latency func() (time.Duration, bool), served func() uint64) *placement.Pacer {
	return placement.NewPacer(placement.PacerOptions{
		Most: idleRate, Budget: budget, Well: 1.25, Strained: 1.5, Latency: latency, Served: served,
	})
}

// rates scales the pacer to the data. A full upload takes at most half of Patience. Without a latency budget, it
// takes at least busyTarget or a quarter of the interval, whichever is less.
//
// Purging waits for snapshots, so they never read more slowly than expiring records arrive, which is inflow. A node
// uploads only its share of what it stores. That leaves time for the partitions that are written whole.
func rates(dataBytes, inflow int64, interval time.Duration) (least, busy int64) {
	target := busyTarget
	if interval > 0 {
		target = min(target, interval/4)
	}
	within := func(d time.Duration) int64 { return int64(2 * float64(dataBytes) / d.Seconds()) }
	return max(leastRate, within(Patience/2), inflowLead*inflow), max(busyRate, within(target), inflowLead*inflow)
}

// inflow measures the bytes of new expiring records, from one call to the next.
type inflow struct {
	mu    sync.Mutex
	at    time.Time
	bytes int64
	rate  int64
}

// perSecond takes the bytes so far. Calls in close succession, such as attempts at one snapshot, keep the rate.
func (f *inflow) perSecond(bytes int64) int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	if since := time.Since(f.at); since >= inflowWindow {
		f.rate = int64(float64(bytes-f.bytes) / since.Seconds())
		f.at, f.bytes = time.Now(), bytes
	}
	return f.rate
}

// Yields reports whether work for a backup should yield to clients: no seal or shutdown is waiting for it.
func (a *Archiver) Yields() bool { return !a.left() && !a.o.Quiet() }

// giveWay paces a snapshot after so many bytes of work.
func (a *Archiver) giveWay(ctx context.Context, bytes int) {
	if a.Yields() {
		a.o.Pacer.Spend(ctx, bytes)
	}
}
