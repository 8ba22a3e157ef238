package sim

import (
	"cmp"
	"fmt"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
)

// Mutant breaks a contract of a node's environment, so that the simulator can show that it notices. Mutants of the node
// itself are edits to its source: see DESIGN.md.
type Mutant uint16

const (
	// LostFence: a restart forgets the fence, and with it every promise.
	LostFence Mutant = 1 << iota
	// WipedVoter: a node whose disk was wiped goes on voting under its old id.
	WipedVoter
	// ForgetsExpired: each disk forgets records that have expired, by itself.
	ForgetsExpired
	// LoadsOldSnapshot: new members find only the oldest snapshot.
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
	// KeepsTime runs the timekeeper. Otherwise the components read the skewed clocks.
	KeepsTime bool
	// awaitsQuorums runs the survey without which a restarted node does not become ready.
	awaitsQuorums bool
	Mutant        Mutant
	Timeout       time.Duration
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
	// WideAfter: see quorum.Options; 0 here for never.
	WideAfter int
	// PurgeAge of dead records; 0: they are not purged.
	PurgeAge  time.Duration
	Snapshots bool // are taken all the time, and new members load the newest one
	Begins    int  // so many keys are there from the beginning: founders load them before they vote
	SlowLoads bool // that takes seconds, and does not fail
	Disks     Disks
	RealStore bool // the real store on a simulated disk, in place of the plain volume
	// FlushTick, if not zero, allows flush_all, and is the interval of the keyspace's background work.
	FlushTick time.Duration

	adjustments  *adjustment // see adjust
	transferRate int64       // in bytes per second; 0 for no limit
	archives     bool        // archivers poll the bucket
	zones        int         // node i is in zone i mod zones; 0 for no zones
	// heartbeat is the time between two readings of the other monotonic clocks; 0 for none.
	heartbeat time.Duration
	origin
}

// origin is a cluster's place among the generations in a bucket. The zero value is the first generation.
type origin struct {
	clusterID   string
	generation  uint32
	begunFrom   string // the snapshot that the founders load
	provisional bool   // the cluster is registered after that load
	awaitsLoad  bool   // nodes start one at a time, each when the previous one has loaded
}

// clusterName is KAI_CLUSTER.
const clusterName = "kai"

// Cluster is a simulated cluster. Make and use it inside a synctest bubble.
type Cluster struct {
	Config
	seed     uint64
	founding ring.Founding
	founded  chan struct{} // closed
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
	// beforeSend, if set before the nodes start, sees each request on the goroutine that sends it, and may delay it.
	beforeSend func(*link, *message.Call) time.Duration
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
	full   atomic.Bool  // its disk refuses all records but Kai's own
	out    atomic.Bool  // not to be started again by the nemesis
	down   atomic.Int64 // when the process ended, since begun; 0 while it runs
	gossip gossiped
	now    atomic.Pointer[incarnation]
	// loading is an incarnation whose data path is not open yet. Only peers reach it.
	loading atomic.Pointer[incarnation]
}

func (n *node) current() *incarnation { return n.now.Load() }

// today is when a simulation begins. The clock of synctest starts in 2000, before the epoch of records' timestamps.
var today = time.Date(2026, 12, 25, 0, 0, 0, 0, time.UTC)

func (n *node) wall() time.Time { return time.Now().Add(time.Duration(n.skew.Load())) }

// clusterTime is what the node would take for the cut of a snapshot.
func (n *node) clusterTime() time.Time {
	if inc := n.current(); n.c.KeepsTime && inc != nil {
		return inc.Time.ClusterTime()
	}
	return n.wall()
}

func nodeID(i int) ring.NodeID { return ring.NodeID(fmt.Sprintf("%016x", i+1)) }

// NewCluster starts the nodes of a bootstrapped cluster.
func NewCluster(cfg Config) *Cluster {
	c := newCluster(cfg)
	c.startAll()
	return c
}

// newCluster returns a cluster whose nodes have not started.
func newCluster(cfg Config) *Cluster {
	time.Sleep(time.Until(today)) // not an offset in wall, because the bucket reads the system clock
	c := &Cluster{Config: cfg, seed: cfg.Seed, begun: time.Now(), net: newNetwork(cfg.Seed, cfg.Faults), logs: slog.New(slog.DiscardHandler)}
	if t := tracing.Load(); t != nil {
		c.logs = slog.New(slog.NewTextHandler(t, &slog.HandlerOptions{Level: slog.LevelDebug}))
	} else if os.Getenv("LOG") != "" {
		c.logs = slog.New(slog.NewTextHandler(os.Stderr, nil))
	}
	r := rng{seed: mix(cfg.Seed, 31)}
	if c.Tick == 0 {
		c.Tick = moverTick
	}
	if c.Founders == 0 {
		c.Founders = cfg.Nodes
	}
	c.founding = ring.Founding{
		Name: clusterName, ClusterID: cmp.Or(c.clusterID, "simulated"), Generation: max(c.generation, 1),
		Snapshot: c.begunFrom, Partitions: c.Partitions, VNodes: 16, Quorum: c.Quorum,
	}
	c.founded = make(chan struct{})
	close(c.founded)
	if c.Begins > 0 {
		c.founding.Snapshot = "initial"
	}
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
	c.count()
	return c
}

// startAll starts all nodes but those that join later.
func (c *Cluster) startAll() {
	for i, n := range c.nodes {
		if c.ReplaceAfter > 0 && i >= c.Founders {
			n.out.Store(true)
			continue
		}
		c.start(i)
	}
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
