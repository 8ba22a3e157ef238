// Package topology manages a node's place in the cluster. It claims the node's slot, runs the partition mover, reports
// placement and rebalancing progress, and recovers partitions from permanent quorum loss.
package topology

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/replication/quorum"
)

// Replica is the local replica. *replica.Replica implements it.
type Replica interface {
	placement.Replica
	placement.Local
	Held() (records, bytes uint64)
	Heads(p ring.Partition, after []byte, visit func(key, head []byte, omitted int) error) error
	Unloaded(ring.Partition) bool
}

// Coordinator decides the cluster's registers. *quorum.Coordinator implements it.
type Coordinator interface {
	Decide(ctx context.Context, key, value []byte) (chosen []byte, err error)
	Renew(key []byte) bool
	SetSlot(uint16)
	Session() *quorum.Session
}

// Store is the local store. *store.Store implements it.
type Store interface {
	cluster.Meta
	// Amnesia reports whether an unclean shutdown may have lost acknowledged writes.
	Amnesia() bool
	// Forgive accepts that loss, so that the node votes after its next start.
	Forgive() error
}

// Membership is the gossip layer.
type Membership interface {
	View() *ring.View
	SetSlot(uint16)
	SetDraining(bool)
	// Departed reports whether a node that is missing from View stopped cleanly.
	Departed(ring.NodeID) bool
}

// Options configures New. Every function is required, unless its comment says otherwise.
type Options struct {
	Self        ring.NodeID
	Founding    ring.Founding
	Table       cluster.Table
	Replica     Replica
	Coordinator Coordinator
	Store       Store
	Membership  Membership
	Peers       cluster.Peers
	Logger      *slog.Logger
	// Moves limits the partitions that move concurrently.
	Moves int
	// ReplaceAfter is how long a node must be down before it counts as permanently lost.
	ReplaceAfter time.Duration

	// ViewChanged is placement.Options.Changed.
	ViewChanged func() <-chan struct{}
	// Connected reports whether any peer has a connection to this node.
	Connected func() bool
	// DataBytes returns the size of the store on disk. It must not block.
	DataBytes func() int64
	// Leaves reports whether this node gives up its replicas even if fewer than N nodes remain.
	Leaves func() bool
	// Preload seeds a new replica from a snapshot. It may be nil.
	Preload placement.SnapshotReader
	// Pacer throttles transfers in both directions.
	Pacer *placement.Pacer
	// Unavailable and JoinUnloaded are those of placement.Options.
	Unavailable  func(ring.Partition) bool
	JoinUnloaded func(context.Context, ring.Partition, ring.Configuration) (bool, error)
	// Unthrottled reports whether transfers of a partition, in either direction, bypass Pacer.
	Unthrottled func(ring.Partition) bool
	// Backlogged reports whether the store asks bulk writers to wait.
	Backlogged func() bool
	// HasDeadline reports whether a node is handing over its partitions under a termination deadline.
	HasDeadline func(ring.NodeID) bool
	// Route passes a configuration to the coordinator without storing it. It is used while the disk hangs.
	Route func(ring.Partition, ring.Configuration)
	// BeforeRecovery runs before lost partitions are recovered. If it fails, none is.
	BeforeRecovery func(context.Context) error
	// ClockChecked reports whether other nodes have confirmed this node's clock.
	ClockChecked func() bool
	// Tick is the mover's planning interval (default 200 ms), Timeout bounds one message of a move (5 s), and
	// SlotRetry is the pause between attempts to claim a slot (500 ms).
	Tick, Timeout, SlotRetry time.Duration
	// Tune adjusts the mover's options before it is built. It may be nil.
	Tune func(*placement.Options)
}

// Topology is one node's view of, and part in, partition placement. It is safe for concurrent use.
type Topology struct {
	o          Options
	mover      *placement.Mover
	sightings  atomic.Pointer[placement.Sightings]
	hasSlot    atomic.Bool
	lacking    atomic.Pointer[string] // see Lacking
	forecasts  forecastCache
	meter      meter
	recovering *semaphore.Weighted // serializes recoveries, so that each sees the result of the previous one
}

// New returns a Topology. It starts no goroutines.
func New(o Options) *Topology {
	o.Tick = cmp.Or(o.Tick, 200*time.Millisecond)
	o.Timeout = cmp.Or(o.Timeout, 5*time.Second)
	o.SlotRetry = cmp.Or(o.SlotRetry, 500*time.Millisecond)
	t := &Topology{o: o, recovering: semaphore.NewWeighted(1)}
	moves := placement.Options{
		Self: o.Self, Partitions: o.Founding.Partitions, Quorum: o.Founding.Quorum,
		Local: o.Replica, Decide: o.Coordinator.Decide, Renew: o.Coordinator.Renew, ReadSnapshot: o.Preload,
		Unavailable: o.Unavailable, JoinUnloaded: o.JoinUnloaded,
		Moves: o.Moves, Pacer: o.Pacer, Unthrottled: o.Unthrottled, Timeout: o.Timeout, Tick: o.Tick, Logger: o.Logger,

		Configuration: o.Table.Configuration,
		Pressing:      t.pressing,
		Backlogged:    o.Backlogged,
		Changed:       o.ViewChanged,
		Adopt:         t.adopt,
		Peer:          func(id ring.NodeID) placement.Replica { return movePeer{o.Peers(id), t, id} },
		Plan:          func(current []ring.Configuration) [][]ring.NodeID { return t.seen().Plan(current) },
		Gone:          func(id ring.NodeID) bool { return t.seen().Gone(id) },
		Full:          func(id ring.NodeID) bool { return t.seen().Full(id) },
		DiskFull:      func(id ring.NodeID) bool { return t.seen().Node(id).Full },
		Everybody:     func() []ring.NodeID { return t.seen().Alive() },
	}
	if o.Tune != nil {
		o.Tune(&moves)
	}
	t.mover = placement.NewMover(moves)
	t.resetSightings()
	return t
}

// Run claims a slot if the node has none, then takes part in partition moves until ctx ends.
func (t *Topology) Run(ctx context.Context) error {
	if err := t.acquireSlot(ctx); ctx.Err() != nil {
		return nil
	} else if err != nil {
		return err
	}
	var tasks sync.WaitGroup
	defer tasks.Wait()
	tasks.Go(func() { t.meter.run(ctx, t.mover.Counters()) })
	tasks.Go(func() { t.purgeDecisions(ctx) })
	return t.mover.Run(ctx)
}

// resetSightings restarts the clock by which unseen nodes count as lost.
func (t *Topology) resetSightings() {
	t.sightings.Store(placement.NewSightings(placement.SightingsOptions{
		Self: t.o.Self, Founding: t.o.Founding, View: t.o.Membership.View,
		ReplaceAfter: t.o.ReplaceAfter, Leaves: t.o.Leaves, Logger: t.o.Logger,
		Departed: t.o.Membership.Departed,
		Held:     func(id ring.NodeID) int { return cluster.Held(t.o.Table, id) },
	}))
}

// adopt stores a newer configuration. A hung disk never lets the table follow it, but requests can still use it.
func (t *Topology) adopt(p ring.Partition, c ring.Configuration) {
	if t.seen().Hung(t.o.Self) {
		t.o.Route(p, c)
	}
	Adopt(t.o.Replica, p, c)
}

// movePeer is a node as the mover sees it. A node whose disk hangs answers heartbeats, but can neither drive a move nor
// be its source.
type movePeer struct {
	placement.Replica
	t  *Topology
	id ring.NodeID
}

func (p movePeer) Healthy() bool { return p.Replica.Healthy() && !p.t.seen().Hung(p.id) }

func (t *Topology) seen() *placement.Sightings { return t.sightings.Load() }

// HasSlot reports whether Run has acquired the node's slot. Until then the node takes no part in moves.
func (t *Topology) HasSlot() bool { return t.hasSlot.Load() }

// Mover returns the partition mover. It is never nil, but runs only once the node has a slot.
func (t *Topology) Mover() *placement.Mover { return t.mover }

// Counters returns the transfer counters.
func (t *Topology) Counters() *placement.Counters { return t.mover.Counters() }

// Wake makes the mover examine p, whose configuration has changed. It does not block.
func (t *Topology) Wake(p ring.Partition) { t.mover.Wake(p) }

// Informed reports whether every live node has sent its configurations since the start or the last Doubt.
func (t *Topology) Informed() bool { return t.HasSlot() && t.mover.Informed() }

// Doubt asks every live node for its configurations again.
func (t *Topology) Doubt() { t.mover.Doubt() }
