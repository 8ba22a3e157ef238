package nodetest

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"kai/node/internal/data/keyspace"
	"kai/node/internal/data/topology"
	"kai/node/internal/lifecycle"
	"kai/node/internal/lifecycle/drain"
	"kai/node/internal/lifecycle/seal"
	"kai/node/message"
	"kai/node/placement"
	"kai/node/quorum"
	"kai/node/record"
	"kai/node/repair"
	"kai/node/replica"
	"kai/node/ring"
)

// Mutant switches a safety rule off, so that the simulator can show that it notices. Rules inside a node's
// components are switched off only with the build tag "mutants".
type Mutant uint16

const (
	// LostFence: a restart forgets the fence, and with it every promise.
	LostFence Mutant = 1 << iota
	// WipedVoter: a node whose disk was wiped goes on voting under its old id.
	WipedVoter
	// ForgetsExpired: each disk forgets records that have expired, by itself.
	ForgetsExpired
	// PurgesBeforeSnapshot: dead records are forgotten before they are in a snapshot, as such, and new members do not ask whether they are.
	PurgesBeforeSnapshot
	// BeginsEarly: a founder votes before it has loaded what the cluster begins with.
	BeginsEarly
	// LoadsOldSnapshot: new members find only the oldest snapshot, and load it without the purge check.
	LoadsOldSnapshot
)

// Config of one simulated cluster.
type Config struct {
	Seed       uint64
	Nodes      int
	Quorum     ring.Quorum
	Partitions int
	Faults     Faults
	Skew       time.Duration // clocks are off by up to this, and jump
	Without    quorum.Rule
	Mutant     Mutant
	Timeout    time.Duration
	// LongSyncs has half of the syncs of disks take long, and none take along what was staged after it began.
	LongSyncs bool
	Moving    bool // partitions may move
	// Tick of the movers; 7 ms if zero.
	Tick time.Duration
	// Founders, if not zero, are the first of the nodes, which hold everything at first.
	Founders int
	// Plan, if not nil, has movers plan: see holders.
	Plan bool
	// ReplaceAfter, if not zero, has movers plan by what each has heard of the others, as whole nodes do (placement.Sightings); who is gone for that
	// long is replaced. Nodes beyond Founders begin when they join, and each life of a node has another address.
	ReplaceAfter time.Duration
	Shrinks      bool // nodes leave though fewer than N are left
	Repairing    bool // replicas are compared all the time, and hints handed off
	// RepairPause is between two passes of that; 0: a few milliseconds.
	RepairPause time.Duration
	Gossiping   bool // nodes know who is there; movers tell everybody of new configurations, and ask
	// WithoutMoving switches rules of moving partitions off.
	WithoutMoving placement.Rule
	// WideAfter: see quorum.Options; 0 here for never.
	WideAfter int
	// PurgeAge of dead records; 0: they are not purged.
	PurgeAge      time.Duration
	WithoutRepair repair.Rule
	WithoutVote   replica.Rule
	Snapshots     bool // are taken all the time, and new members load the newest one
	Begins        int  // so many keys are there from the beginning: founders load them before they vote
	SlowLoads     bool // that takes seconds, and does not fail
	Disks         Disks
	RealStore     bool // the real store on a simulated disk, in place of the plain volume
	Mixed         bool // each life of a node is of one of three builds: some speak only earlier versions of the protocol
	// FlushTick, if not zero, has flush_all start eras, and is the interval of the keyspace's background work.
	FlushTick time.Duration
	// CountedEras starts the cluster at version 2.
	CountedEras bool

	withoutKeys  keyspace.Rule
	hooks        *hooks // a pointer, so that Config stays comparable
	transferRate int64  // in bytes per second; 0 for no limit
	staleBucket  bool   // new members find only the oldest snapshot
}

// Cluster is a simulated cluster. Make and use it inside a synctest bubble.
type Cluster struct {
	Config
	seed     uint64
	founding ring.Founding
	net      *network
	nodes    []*node
	index    map[ring.NodeID]int
	hot      []ring.Partition // those that the nemesis prefers; empty: all alike
	// holders is who is to hold partitions, sorted by id, if movers plan; what gossip would tell.
	holders atomic.Pointer[[]ring.Weighted]
	living  atomic.Pointer[[]ring.NodeID]
	first   []ring.Configuration // the founding ones, by partition
	newest  []ring.Configuration // the newest that anybody adopted
	bucket  bucket
	logs    *slog.Logger
	begun   time.Time
	joined  atomic.Uint64 // how often a node has, after the founding
	drained atomic.Uint64 // how often a node has left with nothing
	// countedEras keeps the cluster below version 3, and backedUp is the flush register that a recovery finds in the bucket.
	countedEras atomic.Bool
	backedUp    atomic.Pointer[record.Cutoff]
}

// node is one place for a process: its disk and clock, and the process that runs now.
type node struct {
	c      *Cluster
	index  int
	id     ring.NodeID
	disk   *disk
	real   *realDisk // instead of disk, with Config.RealStore
	skew   atomic.Int64
	boots  int
	hangs  atomic.Bool  // its disk does not answer what it is asked from now on
	out    atomic.Bool  // not to be started again by the nemesis
	down   atomic.Int64 // when the process ended, since begun; 0 while it runs
	gossip gossiped
	now    atomic.Pointer[incarnation]
	// loading is a life that loads what the cluster begins with, and is not there for others yet.
	loading atomic.Pointer[incarnation]
}

func (n *node) current() *incarnation { return n.now.Load() }

// today is how far synctest's clock, which starts in 2000, is behind.
const today = 27 * 365 * 24 * time.Hour

func (n *node) wall() time.Time { return time.Now().Add(today + time.Duration(n.skew.Load())) }

// incarnation is one life of a process.
type incarnation struct {
	*node
	life        int
	born        time.Duration // since the cluster began
	volume      medium
	table       *placement.Table
	fence       *replica.Fence
	replica     *replica.Replica
	coordinator *quorum.Coordinator
	links       []*link // by node
	mover       *placement.Mover
	pacer       *placement.Pacer
	topology    *topology.Topology
	seal        *seal.Seal
	lifecycle   *lifecycle.Machine
	drain       *drain.Drainer
	keys        *keyspace.Keyspace
	repairer    *repair.Repairer
	hints       *repair.Hints
	changes     func(*message.Call) // serves continuous backup, in the tests that run it
	ctx         context.Context     // ends with this life
	die         context.CancelFunc
	died        <-chan struct{}
	protocol    uint8 // newest version that it speaks
}

func (i *incarnation) alive() bool {
	select {
	case <-i.died:
		return false
	default:
		return true
	}
}

func nodeID(i int) ring.NodeID { return ring.NodeID(fmt.Sprintf("%016x", i+1)) }

// NewCluster starts all nodes, founded.
func NewCluster(cfg Config) *Cluster {
	c := &Cluster{Config: cfg, seed: cfg.Seed, begun: time.Now(), net: newNetwork(cfg.Seed, cfg.Faults), logs: slog.New(slog.DiscardHandler)}
	r := rng{seed: mix(cfg.Seed, 31)}
	if c.Tick == 0 {
		c.Tick = moverTick
	}
	if c.Founders == 0 {
		c.Founders = cfg.Nodes
	}
	c.hooks = cmp.Or(c.hooks, &hooks{})
	c.founding = ring.Founding{Partitions: c.Partitions, VNodes: 16, Quorum: c.Quorum}
	if c.Begins > 0 {
		c.founding.Snapshot = "initial"
	}
	c.countedEras.Store(cfg.CountedEras)
	for i := range c.Nodes {
		if i < c.Founders || c.ReplaceAfter == 0 { // only nodes that join later claim a slot
			c.founding.Nodes = append(c.founding.Nodes, ring.Node{ID: nodeID(i)})
		}
	}
	for p := range cfg.Partitions {
		conf := ring.Configuration{Epoch: 1}
		for k := range min(cfg.Quorum.N, c.Founders) {
			conf.Members = append(conf.Members, nodeID((p+k)%c.Founders))
		}
		c.first = append(c.first, conf)
	}
	c.newest = append(c.newest, c.first...)
	c.index = map[ring.NodeID]int{}
	var holders []ring.Weighted
	for i := range c.Founders {
		holders = append(holders, ring.Weighted{Node: ring.Node{ID: nodeID(i)}})
	}
	c.holders.Store(&holders)
	for i := range cfg.Nodes {
		c.index[nodeID(i)] = i
		nd := &node{c: c, index: i, id: nodeID(i)}
		latency := func() time.Duration {
			if nd.hangs.Load() {
				if cfg.RealStore {
					return 3 * time.Second // its goroutines end only then
				}
				return time.Hour
			}
			lat := rng{seed: mix(cfg.Seed, 57, uint64(i), uint64(time.Since(c.begun)))}
			slow := 5
			if cfg.LongSyncs {
				slow = 50
			}
			if lat.chance(slow) {
				return lat.between(5*time.Millisecond, 60*time.Millisecond)
			}
			return lat.between(100*time.Microsecond, 2*time.Millisecond)
		}
		nd.disk = newDisk(latency)
		if cfg.RealStore {
			nd.real = newRealDisk(mix(cfg.Seed, 63, uint64(i)), latency)
		}
		if cfg.Skew > 0 {
			nd.skew.Store(int64(r.between(0, cfg.Skew)))
		}
		c.nodes = append(c.nodes, nd)
	}
	for i, n := range c.nodes {
		if c.ReplaceAfter > 0 && i >= c.Founders {
			n.out.Store(true)
			continue
		}
		c.start(i)
	}
	return c
}

// start begins a new life of node i on what its disk holds.
func (c *Cluster) start(i int) {
	nd := c.nodes[i]
	nd.boots++
	mood := newMood(c.Disks, mix(c.seed, 71, uint64(i), uint64(nd.boots)), c.begun)
	inc := &incarnation{node: nd, life: nd.boots, born: time.Since(c.begun), volume: &volume{d: nd.disk, mood: mood, ordered: c.LongSyncs, forgets: c.Mutant&ForgetsExpired != 0}}
	inc.ctx, inc.die = context.WithCancel(context.Background())
	inc.died = inc.ctx.Done()
	inc.protocol = message.Newest
	if r := (rng{seed: mix(c.seed, 93, uint64(i), uint64(nd.boots))}); c.Mixed && r.chance(50) {
		inc.protocol = message.Oldest
	} else if c.Mixed && r.chance(50) {
		inc.protocol = message.Moving
	}
	if c.RealStore {
		v, err := nd.real.open(mood)
		if err != nil {
			panic(err)
		}
		inc.volume = v
	}
	if c.Mutant&LostFence != 0 {
		nd.disk.mu.Lock()
		delete(nd.disk.meta, "fence")
		nd.disk.mu.Unlock()
	}
	fence, err := replica.OpenFence(inc.volume, nd.wall)
	inc.fence = fence
	if err != nil {
		panic(err)
	}
	inc.table = c.openTable(inc)
	var horizon func() time.Duration
	purgeAge := func() time.Duration { return c.PurgeAge }
	if c.Snapshots {
		horizon = inc.newHorizon()
		if adjust, plain := c.hooks.purgeAge, horizon; adjust != nil {
			horizon = func() time.Duration { return adjust(inc, plain()) }
		}
		purgeAge = horizon
	}
	voter := replica.Options{
		PurgeAge: horizon,
		Self:     nd.id, Storage: inc.volume, Journal: inc.volume, Fence: fence,
		Configurations: inc.table, EncodeConfiguration: func(c ring.Configuration) []byte { return placement.AppendConfiguration(nil, c) },
		Partitions: c.Partitions, PromiseSlots: 256, ChangeIndexBytes: 1, // the least: some 18 writes a leaf
		Refused: func(err error) bool { return err == errBusy || err == errFull }, NoRoom: func(err error) bool { return err == errFull },
		Wall: nd.wall, Logger: c.logs, Without: c.WithoutVote,
	}
	if c.hooks.replica != nil {
		c.hooks.replica(inc, &voter)
	}
	inc.replica = replica.New(voter)
	if c.WideAfter == 0 {
		c.WideAfter = -1
	}
	inc.hints = repair.NewHints(simHints, repair.MaxHintBytes)
	slot, err := topology.StoredSlot(inc.volume, c.founding, nd.id)
	must(err)
	inc.coordinator = quorum.New(quorum.Options{
		Slot: slot, Stamps: fence, Wall: nd.wall, Timeout: c.Timeout, MaxValue: 1 << 20,
		StickyKeys: 64, WideAfter: c.WideAfter, Seed: mix(c.seed, 91, uint64(i), uint64(nd.boots)), Without: c.Without,
		Adopt: inc.adopt, Hinter: inc.hinter(), LocalEra: inc.replica.Era,
	})
	for k := range c.Nodes {
		inc.links = append(inc.links, newLink(c, inc, k))
	}
	inc.coordinator.SetRoutes(quorum.NewRoutes(inc.configurations(), c.Quorum, nd.id, inc.peer))
	if err := inc.replica.LoadPulled(inc.volume.Meta); err != nil {
		panic(err)
	}
	inc.repairer = repair.New(repair.Options{
		Self: nd.id, Partitions: c.Partitions, Configuration: inc.table.Configuration,
		Peer:   func(id ring.NodeID) repair.Replica { return inc.peer(id) },
		Chosen: inc.coordinator.Chosen, Rewrite: inc.coordinator.Rewrite, Local: inc.replica, Drop: inc.replica.Drop, PurgeAge: purgeAge, Without: c.WithoutRepair,
		Hints: inc.hints, Timeout: c.Timeout / 10, Pause: cmp.Or(c.RepairPause, moverTick/3), Rest: 1, Logger: c.logs,
	})
	inc.buildComponents()
	if c.Begins > 0 {
		nd.loading.Store(inc)
		go c.loadAndOpen(inc)
		return
	}
	c.open(inc)
}

// open has others see a life of a node.
func (c *Cluster) open(inc *incarnation) {
	nd := inc.node
	if c.hooks.open != nil {
		c.hooks.open(inc)
	}
	nd.now.Store(inc)
	nd.down.Store(0)
	nd.say(0, func(w *word) { w.life, w.alive, w.draining = inc.life, true, false })
	if len(c.nodes) == c.Nodes {
		c.count()
	}
	if c.Repairing {
		go func() { _ = inc.repairer.Run(inc.ctx) }()     // nil: it ends with ctx
		go func() { _ = inc.repairer.HandOff(inc.ctx) }() // the same
	}
	if c.Moving {
		go inc.runTopology()
	}
	if c.FlushTick > 0 {
		go func() { must(inc.keys.Run(inc.ctx)) }()
	}
	if inc.pacer != nil {
		go func() { _ = inc.pacer.Run(inc.ctx) }()
	}
}

// simHints is so few that some are dropped.
const simHints = 4

// hinter is who hears of missed writes.
func (i *incarnation) hinter() quorum.Hinter {
	if !i.c.Repairing {
		return nil
	}
	return i.hints
}

// crash ends the current life of node i: what was not synced is gone.
func (c *Cluster) crash(i int) {
	inc := c.nodes[i].current()
	if l := c.nodes[i].loading.Swap(nil); l != nil && l != inc {
		l.end() // nobody knew of it
		return
	}
	if inc == nil || !inc.alive() {
		return
	}
	inc.down.Store(int64(time.Since(c.begun)) + 1)
	inc.end()
	inc.say(50*time.Millisecond, func(w *word) { w.alive = false })
	c.count()
	if mix(c.seed, 17, uint64(i), uint64(inc.life))%4 == 0 {
		return // the machine is gone: nobody tells the others
	}
	for _, n := range c.nodes {
		if other := n.current(); other != nil && other.alive() {
			time.AfterFunc(time.Millisecond+time.Duration(n.index), other.links[i].reset)
		}
	}
}

// end ends this life.
func (i *incarnation) end() {
	i.die()
	i.volume.abort()
	if i.c.RealStore {
		i.real.crash()
	}
	i.replica.SetVoting(false)
}

// wipe empties the disk of a crashed node.
func (c *Cluster) wipe(i int) {
	if c.RealStore {
		c.nodes[i].real.wipe()
	}
	d := c.nodes[i].disk
	d.mu.Lock()
	d.records, d.of, d.meta = map[string][]byte{}, map[string]ring.Partition{}, map[string][]byte{}
	d.mu.Unlock()
}
