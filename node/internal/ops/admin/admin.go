// Package admin decides whether a node is ready, and answers the operator's queries from the other components.
package admin

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"kai/node/internal/data/cluster"
	"kai/node/internal/data/topology"
	"kai/node/internal/ops/api"
	"kai/node/ring"
	"kai/node/store"
)

// Membership is what gossip knows.
type Membership interface {
	View() *ring.View
	Founded() (ring.Founding, bool)
	// Trouble explains why the node finds no peers, if that is known.
	Trouble() string
}

// Store is the part of the store that status and readiness need.
type Store interface {
	cluster.Meta
	Stats() store.Stats
	Failure() error
	Amnesia() bool
}

// Drain is the state of the drain component.
type Drain interface {
	Draining() bool
	Stopping() bool
	Hibernating() bool
	Census(context.Context) (staying, leaving map[ring.NodeID]bool)
}

// Topology reports and repairs partition placement. *topology.Topology implements it.
type Topology interface {
	HasSlot() bool
	Reachable() bool
	AwaitReplicas(ctx context.Context, served bool, census topology.Census)
	Lacking() string
	FillStatus(*api.Status)
	Transfer() api.Transfer
	Ring() api.Ring
	Plan(api.PlanQuery) (api.Plan, error)
	Lost() api.Recovery
	Recover(context.Context) (api.Recovery, error)
}

// Options lists what exists from start-up. No function may wait for the disk: operators ask most when it hangs.
type Options struct {
	Self              ring.NodeID
	Version, PeerAddr string
	Started           time.Time
	// Configured describes the cluster until it is bootstrapped, which takes Expect nodes.
	Configured api.Cluster
	Expect     int
	Durability string
	CacheBytes int64

	Membership Membership
	Store      Store
	DataBytes  func() int64
	Drain      Drain
	SealState  func() api.SealState
	Links      func() []api.Link
	Refusals   func(emit func(cause, fix string, count uint64))
	// OnReady is called once, when the node first becomes ready. It may be nil.
	OnReady func()
	Logger  *slog.Logger
}

// Cluster lists what exists once the data path is open.
type Cluster struct {
	Founding ring.Founding
	Table    cluster.Table
	Topology Topology
	Voting   func() bool
	// Unreachable counts the partitions for which the node reaches no quorum.
	Unreachable func() int
	// Unloaded describes partitions that could not be loaded from the initial snapshot, if any. It may be nil.
	Unloaded func() string
	// Backup returns nil without a bucket.
	Backup func() *api.Backup
	// Version describes the cluster version. It may be nil.
	Version func() *api.ClusterVersion
}

type attachment struct {
	Cluster
	at          time.Time
	readyBefore bool // the node was ready in an earlier run
}

// Admin is safe for concurrent use.
type Admin struct {
	o        Options
	cluster  atomic.Pointer[attachment]
	loading  atomic.Pointer[string]
	wasReady atomic.Bool
}

// New returns an Admin that reports the node as not ready until Attach.
func New(o Options) *Admin { return &Admin{o: o} }

// Attach marks the data path as open.
func (a *Admin) Attach(c Cluster) {
	mark, _ := a.o.Store.Meta(readyMark) // without the mark, the stricter rule for new nodes applies
	a.cluster.Store(&attachment{Cluster: c, at: time.Now(), readyBefore: len(mark) > 0})
}

// SetLoading reports the progress of loading the cluster's initial snapshot. It is shown until Attach.
func (a *Admin) SetLoading(progress string) { a.loading.Store(&progress) }

// Ring implements console.Operator.
func (a *Admin) Ring() api.Ring {
	r := api.Ring{NodeID: string(a.o.Self), Nodes: []api.RingNode{}}
	c := a.cluster.Load()
	if c != nil {
		r = c.Topology.Ring()
	}
	r.Cluster = a.describeCluster(c)
	return r
}

// Plan implements console.Operator.
func (a *Admin) Plan(q api.PlanQuery) (api.Plan, error) {
	if c := a.cluster.Load(); c != nil {
		return c.Topology.Plan(q)
	}
	return api.Plan{}, cluster.ErrNotBootstrapped
}

// Lost implements console.Recoverer.
func (a *Admin) Lost() api.Recovery {
	if c := a.cluster.Load(); c != nil {
		return c.Topology.Lost()
	}
	return api.Recovery{
		NodeID: string(a.o.Self), Cluster: a.o.Configured.Name, Refused: cluster.ErrNotBootstrapped.Error(),
		Partitions: []api.LostPartition{},
	}
}

// Recover implements console.Recoverer. A recovery continues if its caller disconnects.
func (a *Admin) Recover() (api.Recovery, error) {
	if c := a.cluster.Load(); c != nil {
		return c.Topology.Recover(context.Background())
	}
	return api.Recovery{}, cluster.ErrNotBootstrapped
}
