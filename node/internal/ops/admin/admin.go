// Package admin answers the operator's queries from the other components.
package admin

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/lifecycle"
	"kai/node/internal/storage/store"
)

// Topology reports and repairs partition placement. *topology.Topology implements it.
type Topology interface {
	FillStatus(*console.Status)
	Transfer() console.Transfer
	Ring() console.Ring
	Plan(console.PlanQuery) (console.Plan, error)
	Lost() console.Recovery
	Recover(context.Context) (console.Recovery, error)
}

// Options lists what exists from start-up. No function may wait for the disk: operators ask most when it hangs.
type Options struct {
	Self    ring.NodeID
	Version string
	Started time.Time
	// Now and ClusterTime are those of package timekeeper. The default of both is time.Now.
	Now, ClusterTime func() time.Time
	// Configured describes the cluster until it is bootstrapped.
	Configured console.Cluster
	Durability string
	CacheBytes int64

	Lifecycle  *lifecycle.Machine
	View       func() *ring.View
	StoreStats func() store.Stats
	DataBytes  func() int64
	// Draining reports whether an operator or a stop has asked for a drain.
	Draining func() bool
	Links    func() []console.Link
	Refusals func(emit func(cause, fix string, count uint64))
	Logger   *slog.Logger
	// Vouch, if not nil, reports whether the node waits for a bucket to confirm that its cluster has not been replaced.
	// With confirmed, it lets the node serve.
	Vouch func(confirmed bool) (waits bool, err error)
}

// Cluster lists what exists once the data path is open.
type Cluster struct {
	Founding ring.Founding
	Table    cluster.Table
	Topology Topology
	// Backup returns nil without a bucket.
	Backup func() *console.Backup
	// Version describes the cluster version. It may be nil.
	Version func() *console.ClusterVersion
	// Loading returns nil unless the initial snapshot is loading in the background. It may be nil.
	Loading func() *console.Loading
}

// Admin is safe for concurrent use.
type Admin struct {
	o       Options
	cluster atomic.Pointer[Cluster]
}

// New returns an Admin that describes the configured cluster until Attach.
func New(o Options) *Admin {
	if o.Now == nil {
		o.Now, o.ClusterTime = time.Now, time.Now
	}
	return &Admin{o: o}
}

// Attach marks the data path as open.
func (a *Admin) Attach(c Cluster) { a.cluster.Store(&c) }

// Ready implements web.Source.
func (a *Admin) Ready() (ready bool, reasons []string) { return a.o.Lifecycle.Ready() }

// Settled is what /settledz answers.
func (a *Admin) Settled(ctx context.Context) console.Settlement { return a.o.Lifecycle.Settled(ctx) }

// Ring implements web.Source.
func (a *Admin) Ring() console.Ring {
	r := console.Ring{NodeID: string(a.o.Self), Nodes: []console.RingNode{}}
	c := a.cluster.Load()
	if c != nil {
		r = c.Topology.Ring()
	}
	r.Cluster = a.describeCluster(c)
	return r
}

// Plan implements web.Source.
func (a *Admin) Plan(q console.PlanQuery) (console.Plan, error) {
	if c := a.cluster.Load(); c != nil {
		return c.Topology.Plan(q)
	}
	return console.Plan{}, cluster.ErrNotBootstrapped
}

// Lost implements web.Source.
func (a *Admin) Lost() console.Recovery {
	r, c := a.withoutBucket(false), a.cluster.Load()
	switch {
	case r.Unconfirmed:
	case c != nil:
		return c.Topology.Lost()
	default:
		r.Refused = cluster.ErrNotBootstrapped.Error()
	}
	return r
}

// Recover implements web.Source. A recovery continues if its caller disconnects.
func (a *Admin) Recover() (console.Recovery, error) {
	if c := a.cluster.Load(); c != nil {
		return c.Topology.Recover(context.Background())
	}
	return console.Recovery{}, cluster.ErrNotBootstrapped
}

// ServeWithoutBucket ends the node's wait for its bucket. The result is Unconfirmed if it was waiting.
func (a *Admin) ServeWithoutBucket() console.Recovery { return a.withoutBucket(true) }

// withoutBucket is a recovery without partitions, which says whether the node waits for its bucket.
func (a *Admin) withoutBucket(confirmed bool) console.Recovery {
	r := console.Recovery{NodeID: string(a.o.Self), Cluster: a.o.Configured.Name, Partitions: []console.LostPartition{}}
	if a.o.Vouch != nil {
		var err error
		if r.Unconfirmed, err = a.o.Vouch(confirmed); err != nil {
			r.Refused = err.Error()
		}
	}
	return r
}
