package sim

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"kai/backup"
	"kai/node/internal/base/limits"
	"kai/node/internal/base/ring"
	gossip "kai/node/internal/cluster/membership"
	"kai/node/internal/host/config"
	"kai/node/internal/host/datadir"
	"kai/node/internal/lifecycle/drain"
	"kai/node/internal/member"
	"kai/node/internal/replication/quorum"
	"kai/node/internal/replication/session"
)

// incarnation is one life of a node's process: a member and its environment.
type incarnation struct {
	*node
	*member.Member
	*member.DataPath // nil until it is open

	life     int
	born     time.Duration // since the cluster began
	adjusted *adjustment   // those of the Config when it started
	volume   medium
	links    []*link       // by node
	source   backup.Source // what its archiver uploads; nil without a bucket

	ctx        context.Context // ends with this life
	die        context.CancelFunc
	died       <-chan struct{}
	superseded atomic.Bool // it has exited because other nodes resumed its hibernated cluster

	unsuspended atomic.Int64 // see monotonic
}

// budget is large enough that no history waits for memory. Nothing of it is allocated in advance.
var budget = limits.Budget{
	WriteBuffer: 256 << 20, Requests: 64 << 20, Replies: 64 << 20, Background: 128 << 20, LinkQueue: 64 << 20,
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func (i *incarnation) alive() bool { return i.ctx.Err() == nil }

// session opens a client session on this node.
func (i *incarnation) session() session.Session { return i.Admission.Open(session.Client{}) }

// start begins a new life of node i on what its disk holds. It waits until the data path is open, unless the node may
// have to load a snapshot first.
func (c *Cluster) start(i int) {
	inc := c.nodes[i].newIncarnation()
	o, opened := inc.options(), make(chan struct{})
	o.Opened = func(d *member.DataPath) { inc.open(d); close(opened) }
	inc.volume = inc.openVolume(o.Config)
	o.Store = inc.volume
	inc.adjusted.apply(inc, &o)
	inc.say(0, func(w *word) {
		w.life, w.alive, w.draining, w.version = inc.life, true, false, 0
	})
	must(inc.Assemble(o))
	inc.down.Store(0)
	inc.loading.Store(inc)
	go inc.run()
	if c.heartbeat > 0 {
		go inc.heartbeats()
	}
	if c.founding.Snapshot == "" || c.awaitsLoad {
		select {
		case <-opened:
		case <-inc.died:
		case <-time.After(time.Minute):
			panic(fmt.Sprintf("sim: node %d does not open its data path", i))
		}
	}
}

func (n *node) newIncarnation() *incarnation {
	c := n.c
	n.boots++
	inc := &incarnation{
		node: n, Member: member.New(), life: n.boots, born: time.Since(c.begun),
		adjusted: c.adjustments,
	}
	inc.ctx, inc.die = context.WithCancel(context.Background())
	inc.died = inc.ctx.Done()
	for k := range c.Nodes {
		inc.links = append(inc.links, newLink(c, inc, k))
	}
	return inc
}

// options returns the member's settings and its environment, apart from the store.
func (i *incarnation) options() member.Options {
	c, links := i.c, make(map[ring.NodeID]quorum.Link, len(i.links))
	for k, l := range i.links {
		if k != i.index {
			links[c.nodes[k].id] = l
		}
	}
	o := member.Options{
		Config: config.Config{
			Cluster: clusterName, Quorum: c.Quorum, Partitions: c.Partitions,
			RequestTimeout: c.Timeout, ReplaceAfter: c.ReplaceAfter, PurgeAfter: c.PurgeAge,
			DrainTimeout: settleWithin, ShutdownDelay: gossipWithin, Moves: 4, BackupKeep: 24,
			TransferRate: config.Bytes(c.transferRate), MaxValueBytes: 1 << 20,
			Expiration: true, FlushAll: c.FlushTick > 0,
		},
		Budget: budget, Identity: datadir.Identity{Node: i.id, Boot: uint64(i.life)},
		Logger: c.logs.With("node", i.index),
		Usage:  func() datadir.Usage { return datadir.Usage{Room: 1 << 40} },
		Links:  member.Links{Fixed: links}, Membership: membership{i}, Wall: i.wall, Cloud: noCloud{}, Tune: i.tune,
	}
	if c.Snapshots { // they are modelled, and read through member.Seed
		o.Bucket = bucketHandle(func(context.Context) (*backup.Bucket, error) { return nil, errNoSnapshot })
	}
	return o
}

func (i *incarnation) openVolume(settings config.Config) medium {
	c := i.c
	mood := newMood(c.Disks, mix(c.seed, 71, uint64(i.index), uint64(i.life)), c.begun)
	mood.full = &i.full
	o := i.StoreOptions(settings, budget)
	if c.RealStore {
		v, err := i.real.open(o, mood)
		must(err)
		return v
	}
	if c.Mutant&LostFence != 0 {
		i.disk.mu.Lock()
		delete(i.disk.meta, "fence")
		i.disk.mu.Unlock()
	}
	return &volume{
		d: i.disk, mood: mood, ordered: c.LongSyncs, forgets: c.Mutant&ForgetsExpired != 0,
		previous: uint64(i.life - 1), run: uint64(i.life), failure: make(chan struct{}),
	}
}

// run runs the member until the process crashes or exits by itself. Only a lost or withdrawn resume makes it exit.
func (i *incarnation) run() {
	err := i.Run(context.Background(), member.Host{})
	if !i.alive() {
		return
	}
	i.superseded.Store(errors.Is(err, drain.ErrSuperseded))
	if err != nil && !i.superseded.Load() && !errors.Is(err, gossip.ErrAbandoned) {
		panic(fmt.Sprintf("sim: node %d has failed: %v", i.index, err))
	}
	i.c.crash(i.index)
}

// open lets clients and the nemesis reach the incarnation.
func (i *incarnation) open(d *member.DataPath) {
	if i.DataPath = d; i.loading.CompareAndSwap(i, nil) { // fails after a crash
		i.now.Store(i)
		i.c.count()
	}
}

// crash ends the current life of node i. Writes that were not synced are lost.
func (c *Cluster) crash(i int) {
	inc := c.nodes[i].loading.Swap(nil)
	if inc == nil {
		inc = c.nodes[i].current()
	}
	if inc == nil || !inc.alive() {
		return
	}
	inc.down.Store(int64(time.Since(c.begun)) + 1)
	inc.die()
	if inc.volume.abort(); c.RealStore {
		inc.real.crash()
	}
	if d := inc.Data(); d != nil {
		d.Replica.SetVoting(false)
	}
	inc.say(50*time.Millisecond, func(w *word) { w.alive = false })
	c.count()
	if mix(c.seed, 17, uint64(i), uint64(inc.life))%4 == 0 {
		return // the machine is gone, so no connection is reset
	}
	for _, n := range c.nodes {
		if other := n.current(); other != nil && other.alive() {
			time.AfterFunc(time.Millisecond+time.Duration(n.index), other.links[i].reset)
		}
	}
}

// noCloud is a machine whose termination is never announced.
type noCloud struct{}

func (noCloud) Noticed() <-chan struct{}                        { return nil }
func (noCloud) Notice() (by, heldUntil time.Time, noticed bool) { return by, heldUntil, false }
