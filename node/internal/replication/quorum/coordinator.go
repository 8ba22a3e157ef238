// Package quorum coordinates requests over the replicas of a partition: quorum reads with write-back
// and CASPaxos rounds for mutations (docs/consistency.md). See DESIGN.md.
package quorum

import (
	"cmp"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/confirmed"
	"kai/node/internal/replication/pace"
	"kai/node/internal/wire/arrival"
	"kai/node/internal/wire/flight"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// Stamps issues stamps that no other call for the same partition, boot or slot ever issued. Ballots and versions of different
// partitions never meet, so theirs may be alike.
type Stamps interface {
	// Next may block while time is reserved on disk.
	Next(p ring.Partition, slot uint16) (record.Stamp, error)
	// TryNext is Next, or false if that would block or fail.
	TryNext(p ring.Partition, slot uint16) (record.Stamp, bool)
	// Observe makes later stamps of p higher than s; false: s is too far ahead of the clock.
	Observe(p ring.Partition, s record.Stamp) bool
}

// Options of New. Every function and table is required, unless its comment says otherwise.
type Options struct {
	// Slot of this node in ballots and versions; SetSlot changes it.
	Slot   uint16
	Stamps Stamps
	// Wall tells the time for timestamps and lineage; deadlines go by the monotonic clock.
	Wall func() time.Time
	// Clock tells the time for expiry. It differs from Wall only after clocks have stepped.
	Clock func() time.Time
	// Timeout of a request: what is undecided then is answered as unavailable or unknown. If Beat is called, a client's
	// request whose quorum is alive but slow gets up to four timeouts more, and at most 7 s more.
	Timeout time.Duration
	// MaxValue bounds values in bytes.
	MaxValue int
	// StickyKeys is how many keys can be written in one round trip by who wrote them last; 0 for
	// the default.
	StickyKeys int
	// WideAfter is how many prepares of single keys of a partition make the coordinator ask for a promise of all
	// of them; 0 for the default, negative for never. A promise in force may be renewed sooner.
	WideAfter int
	// Seed of the jitter between tries.
	Seed uint64
	// Adopt hears of newer configurations that replicas reported. It must not block, and calls
	// SetRoutes in the end.
	Adopt func(ring.Partition, ring.Configuration)
	// LocalEra is the era that this node's replica has stored.
	LocalEra func() uint32
	// Hinter, if not nil, hears of replicas that missed a write.
	Hinter Hinter
	// Backlogged reports that this node's store wants bulk writers to wait: see Pressure.
	Backlogged func() bool
	// Flights, if not nil, keeps what became of requests that were slow, failed, or found replicas that differ.
	Flights *flight.Recorder
	// Pace is where the coordinator keeps the speed of the replicas, which other components read.
	Pace *pace.Table
	// Confirmed is shared with the local replica.
	Confirmed *confirmed.Table
	// TouchBytes is the size from which a proposal leaves out an unchanged value; 0 for 64 bytes.
	TouchBytes int
	// Clocks and Arrivals hold the evidence for the rule for late writes, and are shared with the links and the local
	// replica.
	Clocks   *arrival.Clocks
	Arrivals *arrival.Table
	// Peer returns the way to the node with that ID, for votes. It must not keep id.
	Peer func(id []byte) Replica
}

// Coordinator runs operations for the sessions of one node and for forwarded mutations. Safe for
// concurrent use; it starts goroutines only for the time of a mutation.
type Coordinator struct {
	lanes      lanes // first, for its cache lines
	voteCounts voteCounts
	opts       Options
	slot       atomic.Uint32
	era        atomic.Uint32
	eraLimit   atomic.Uint32 // see LimitEra
	routes     atomic.Pointer[Routes]
	pulse      pulse
	roster     roster
	sticky     sticky
	wides      wides
	turns      turns
	rounds     sync.Pool // of *round
	reads      sync.Pool // of *readOp
	manies     sync.Pool // of *manyRead
	forwards   sync.Pool // of *forward
	voters     sync.Pool // of *voter
	// forwardeds is a pool of *forwarded.
	forwardeds sync.Pool
	calls      sync.Pool                 // of *message.Call, to ask and to answer with
	self       atomic.Pointer[pace.Node] // nil before the first routes
	budget     pace.Budget
	heardStamp atomic.Uint64 // the last version that another coordinator reported
	borrowed   atomic.Int64  // bytes; see forward.borrow
	latencies  latencyCounts
	backlog    localBacklog
	counters   Counters
	nearest    atomic.Pointer[[]ring.NodeID] // see chooseNearest; nil until nearest reads are wanted
}

// Counters count what the coordinator did since start.
type Counters struct {
	Gets, Mutations, Forwarded   atomic.Uint64
	UnreconciledGets, WriteBacks atomic.Uint64
	Hedges                       atomic.Uint64
	// Rounds had to Prepare first; StickyRounds had not, by the promise of the round before or of the whole partition.
	Rounds, StickyRounds      atomic.Uint64
	Retries, Rewrites, Folded atomic.Uint64
	// Wides counts the promises asked for of whole partitions, WideRounds the rounds that they saved a Prepare.
	Wides, WideRounds atomic.Uint64
	// Takeovers counts mutations that were sent to a further coordinator because the first was slow or gone.
	// HedgesDenied counts the hedges and takeovers that the budget put off.
	Takeovers, HedgesDenied atomic.Uint64
	// DecidedByVotes counts the forwarded mutations that were answered from the replicas' votes, before their
	// coordinator's reply.
	DecidedByVotes atomic.Uint64
	// Yielded counts the late sets and deletes that have left a newer write in place.
	Yielded atomic.Uint64
	// SummedDigests counts the digests that a leaf's sum took the place of, each of which spared a disk read.
	SummedDigests atomic.Uint64
	// FailedFast counts operations that were refused at once because their quorum was known to be down.
	FailedFast atomic.Uint64
	// OrderedBatches and OrderedMutations count what was written in connection order in two round trips. OutOfOrder
	// counts those mutations whose outcome became unknown because their keys were not held to the end.
	OrderedBatches, OrderedMutations, OutOfOrder atomic.Uint64
	// NearestGets counts the Gets that one replica answered, and NearestFallbacks those that were allowed to be
	// answered so but needed a quorum.
	NearestGets, NearestFallbacks atomic.Uint64
}

// New makes a coordinator without routes: until SetRoutes everything is unavailable.
func New(opts Options) *Coordinator {
	opts.TouchBytes = cmp.Or(opts.TouchBytes, 64)
	c := &Coordinator{opts: opts}
	c.SetSlot(opts.Slot)
	c.LimitEra(math.MaxUint32)
	c.routes.Store(&Routes{})
	c.rounds.New = func() any { return allocateRound(c) }
	c.reads.New = func() any { return newReadOp(c) }
	c.manies.New = func() any { return &manyRead{c: c} }
	c.forwards.New = func() any { return new(forward) }
	c.forwardeds.New = func() any { return &forwarded{c: c} }
	c.voters.New = func() any { return &voter{c: c} }
	c.calls.New = func() any { return new(message.Call) }
	c.lanes.init()
	c.sticky.init(opts.StickyKeys)
	return c
}

// SetRoutes replaces the routes. Rounds under way end with those they began with.
func (c *Coordinator) SetRoutes(r *Routes) {
	c.wides.grow(r.len)
	c.roster.bind(r, c.opts.Pace)
	c.self.Store(c.opts.Pace.Node(r.self))
	c.routes.Store(r)
}

// Routes returns those set last; of no partitions before the first.
func (c *Coordinator) Routes() *Routes { return c.routes.Load() }

// SetSlot says which slot this node has. Before it has one of its own, it must be no replica.
func (c *Coordinator) SetSlot(slot uint16) { c.slot.Store(uint32(slot)) }

func (c *Coordinator) ownSlot() uint16 { return uint16(c.slot.Load()) }

// Counters returns the coordinator's counters.
func (c *Coordinator) Counters() *Counters { return &c.counters }

// group finds the partition of a hash and its group; nil before the cluster is founded.
func (c *Coordinator) group(hash uint64) (ring.Partition, *Group) {
	r := c.routes.Load()
	if r.len == 0 {
		return 0, nil
	}
	p := ring.PartitionOf(hash, r.len)
	return p, r.group(p)
}

// learn takes a configuration that a replica reported.
func (c *Coordinator) learn(p ring.Partition, g *Group, conf ring.Configuration) {
	if conf.Epoch > g.conf.Epoch {
		c.opts.Adopt(p, conf)
	}
}

// configure tells a replica that is behind the configuration of g.
func (c *Coordinator) configure(p ring.Partition, g *Group, to int) {
	call := &message.Call{Completion: ignore{}}
	call.Request = message.Request{Kind: message.Configure, Partition: p, Epoch: g.conf.Epoch,
		Configuration: g.conf, Timeout: c.opts.Timeout}
	g.members[to].replica.Send(call)
	g.members[to].replica.Flush()
}

// call is one to ask or to answer with; whoever takes it fills its request, or its reply.
func (c *Coordinator) call() *message.Call { return c.calls.Get().(*message.Call) }

// recycle gives a call back.
func (c *Coordinator) recycle(call *message.Call) {
	call.Completion, call.Reply = nil, message.Reply{}
	call.Request = message.Request{}
	if cap(call.Room) > keepBuffer {
		call.Room = nil
	}
	c.calls.Put(call)
}

type ignore struct{}

func (ignore) Done(*message.Call) {}

const minHedge = time.Millisecond

// hedgeAfter is how long a read waits before it asks one more replica: well above what reads take.
func (c *Coordinator) hedgeAfter() time.Duration {
	d := c.opts.Pace.Reads.Usual() * 4
	return min(max(d, minHedge), c.opts.Timeout/4)
}

// observeEvery is how often a session tells its latency, at most: all of them write to one place, and a busy one has told
// enough.
const observeEvery = 4 * time.Millisecond

// observeLatency keeps a moving average of read latencies, and counts them for GetP99.
func (c *Coordinator) observeLatency(d time.Duration) {
	c.opts.Pace.Reads.Observe(d)
	c.latencies.counts[latencyStep(d)].Add(1)
}

// Unreachable counts the partitions without a healthy read and write quorum, by the hints of now.
func (c *Coordinator) Unreachable() int {
	missing := 0
	seen := map[*Group]bool{}
	r := c.routes.Load()
	for p := range ring.Partition(r.len) {
		g := r.group(p)
		ok, known := seen[g]
		if !known {
			var healthy mask
			for i, m := range g.members {
				if m.replica.Healthy() {
					healthy |= 1 << i
				}
			}
			ok = g.reads(healthy) && g.writes(healthy)
			seen[g] = ok
		}
		if !ok {
			missing++
		}
	}
	return missing
}
