package nodetest

import (
	"time"

	"kai/node/internal/data/cluster"
	"kai/node/internal/data/keyspace"
	"kai/node/internal/data/topology"
	"kai/node/internal/lifecycle"
	"kai/node/internal/lifecycle/drain"
	"kai/node/internal/lifecycle/seal"
	"kai/node/memcache"
	"kai/node/message"
	"kai/node/placement"
	"kai/node/replica"
	"kai/node/ring"
)

// hooks let a test adjust each incarnation's components before they are built. Any of them may be nil.
type hooks struct {
	drain    func(*incarnation, *drain.Options, *drain.Cluster)
	seal     func(*incarnation, *seal.Options, *seal.Cluster)
	topology func(*incarnation, *topology.Options)
	replica  func(*incarnation, *replica.Options)
	// purgeAge adjusts the result of the snapshot horizon.
	purgeAge func(*incarnation, time.Duration) time.Duration
	// open runs just before peers and clients can reach the incarnation.
	open func(*incarnation)
}

// retryPause replaces the components' retry intervals, which are longer than a whole history.
const retryPause = 10 * time.Millisecond

func must(err error) {
	if err != nil {
		panic(err)
	}
}

// buildComponents wires the components of a real node to this incarnation's replica, coordinator and links.
func (i *incarnation) buildComponents() {
	i.buildTopology()
	i.buildSeal()
	i.buildDrain()
	keys := keyspace.Options{
		Self: i.id, Gate: i.lifecycle, MaxValueBytes: 1 << 20, Expiration: true, Wall: i.wall, Logger: i.c.logs,
	}
	attached := keyspace.Cluster{
		Partitions: i.c.Partitions, Quorum: i.c.Quorum, Table: i.table, Peers: i.peer, Scan: i.volume.Scan,
		Open: i.coordinator.Open, Forwarded: i.coordinator.Forwarded,
	}
	i.withEras(&keys, &attached)
	i.keys = keyspace.New(keys)
	i.keys.Attach(attached)
}

func (i *incarnation) buildTopology() {
	c := i.c
	if c.transferRate > 0 {
		i.pacer = placement.NewPacer(placement.PacerOptions{Most: c.transferRate, Least: c.transferRate})
	}
	o := topology.Options{
		Self: i.id, Founding: c.founding, Table: i.table, Replica: i.replica, Coordinator: i.coordinator,
		Store: syncedStore{i.volume}, Membership: membership{i}, Peers: i.peer, Logger: c.logs,
		Moves: 4, ReplaceAfter: c.ReplaceAfter, Pacer: i.pacer, Unthrottled: i.unthrottled, Tune: i.tuneMover,
		Tick: c.Tick + time.Duration(i.index)*time.Microsecond, Timeout: c.Timeout / 2, SlotRetry: retryPause,
		Leaves:         func() bool { return i.drain.Shrinks() },
		BeforeRecovery: i.settleEra,
		HasDeadline:    func(id ring.NodeID) bool { return i.drain.HasDeadline(id) },
	}
	if c.Snapshots {
		o.Preload = i.newPreloader().Preload
	}
	if c.hooks.topology != nil {
		c.hooks.topology(i, &o)
	}
	i.topology = topology.New(o)
	i.mover = i.topology.Mover()
}

func (i *incarnation) unthrottled(p ring.Partition) bool { return i.drain.Unthrottled(p) }

// runTopology retries where a real node would exit and be restarted: when the disk refuses to store the slot.
func (i *incarnation) runTopology() {
	for i.topology.Run(i.ctx) != nil && cluster.Sleep(i.ctx, retryPause) {
	}
}

func (i *incarnation) buildSeal() {
	i.lifecycle = lifecycle.New(lifecycle.Options{Logger: i.c.logs})
	o := seal.Options{Self: i.id, Meta: i.volume, Wall: i.wall, Lifecycle: i.lifecycle}
	attached := seal.Cluster{Founding: i.c.founding, Replica: i.replica, Level: i.repairer.Level}
	if i.c.hooks.seal != nil {
		i.c.hooks.seal(i, &o, &attached)
	}
	i.seal = seal.New(o)
	must(i.seal.Attach(attached))
}

func (i *incarnation) buildDrain() {
	c, gossip := i.c, membership{i}
	o := drain.Options{
		Self: i.id, View: gossip.View, SetDraining: gossip.SetDraining, Wall: i.wall, Logger: c.logs,
		Timeout: settleWithin, RequestTimeout: c.Timeout,
		ShutdownDelay: gossipWithin, WasReady: func() bool { return true }, SetStopping: i.lifecycle.SetStopping,
		Timing: drain.Timing{
			Tick: 5*time.Millisecond + time.Duration(i.index), SurveyTimeout: c.Timeout / 2,
			Settle: gossipWithin, Shrink: time.Second,
		},
	}
	attached := drain.Cluster{
		Quorum: c.Quorum, Table: i.table, Peers: i.peer, Voting: i.replica.Healthy, Topology: i.topology,
	}
	if c.hooks.drain != nil {
		c.hooks.drain(i, &o, &attached)
	}
	i.drain = drain.New(o)
	i.drain.Attach(attached)
}

// session opens a client session on this node.
func (i *incarnation) session() memcache.Session { return i.keys.Session() }

// serve passes a peer's request to the component that answers it.
func (i *incarnation) serve(call *message.Call) {
	switch {
	case call.Kind == message.Mutate, call.Kind == message.Flush, call.Kind == message.FlushState:
		i.keys.Send(call)
	case call.Kind == message.Hints:
		i.repairer.Pull(call)
	case call.Kind == message.Changes:
		i.changes(call)
	case drain.IsSurvey(call):
		i.drain.Answer(call)
	case topology.Serves(call.Kind):
		i.topology.Serve(call)
	default:
		i.replica.Send(call)
	}
}

// syncedStore is a topology.Store that never loses an acknowledged write, as with KAI_DURABILITY=always.
type syncedStore struct{ medium }

func (syncedStore) Amnesia() bool  { return false }
func (syncedStore) Forgive() error { return nil }
