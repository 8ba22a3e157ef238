// Package slow turns the coordinators' momentary views of each other into a lasting verdict: which nodes are slow, and
// whether their own clients suffer. See DESIGN.md.
package slow

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/cluster/query"
	"kai/node/internal/replication/pace"
)

// The table is sampled every sampleInterval while there is a trace of lag or a complaint, and otherwise every
// idleInterval.
const sampleInterval, idleInterval = 250 * time.Millisecond, time.Second

// Options configures a Detector. All fields are required.
type Options struct {
	Self    ring.NodeID
	View    func() *ring.View
	Pace    *pace.Table
	Queries *query.Service
	// Announce gossips whether this node is slow. It must not block.
	Announce func(slow bool)
	// Clients returns the number of this node's client requests so far, and the sum of their latencies in seconds.
	Clients func() (requests uint64, seconds float64)
	// ShortestTrip returns the shortest round trip to a node since the last call, or 0 if there was none.
	ShortestTrip func(ring.NodeID) time.Duration
	Logger       *slog.Logger
}

// Detector is one node's part: it judges its peers, and is judged by them. It is safe for concurrent use.
type Detector struct {
	o Options

	mu        sync.Mutex
	peers     map[ring.NodeID]*observed
	abstains  bool // this node avoids half of the nodes or more, so the fault is its own or everyone's
	clients   meter
	own       verdict
	distances distances
	view      *ring.View // from which the maps below are derived
	alive     map[ring.NodeID]bool
	hung      map[ring.NodeID]bool
	remote    map[ring.NodeID]bool
	zones     map[ring.NodeID]uint64
	slow      map[ring.NodeID]bool
}

// New returns a Detector that accepts complaints at once.
func New(o Options) *Detector {
	d := &Detector{o: o, peers: map[ring.NodeID]*observed{}, own: verdict{complaints: map[ring.NodeID]received{}}}
	query.Handle(o.Queries, topic, d.receive)
	return d
}

// Run keeps the verdict and the table's flags current until ctx ends. It returns nil.
func (d *Detector) Run(ctx context.Context) error {
	var complaining sync.WaitGroup
	defer complaining.Wait()
	for announced := false; ; {
		suspects, slow, active := d.step(time.Now())
		for id, peer := range suspects {
			complaining.Go(func() { d.complain(ctx, id, peer) })
		}
		if slow != announced {
			announced = slow
			d.o.Announce(slow)
		}
		interval := idleInterval
		if active {
			interval = sampleInterval
		}
		if !beat.Wait(ctx, interval) {
			return nil
		}
	}
}

// step takes one sample. It returns the peers to start complaining to, and whether this node is slow.
func (d *Detector) step(now time.Time) (suspects map[ring.NodeID]*observed, slow, active bool) {
	view, nodes := d.o.View(), d.o.Pace.Nodes()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.follow(view)
	for _, n := range nodes {
		n.HandedOver.Store(d.slow[n.ID])
		n.Remote.Store(d.remote[n.ID])
		n.Zone.Store(d.zones[n.ID])
		n.SetHung(d.hung[n.ID], clock.Now())
	}
	d.measureZones(now, nodes)
	d.sample(nodes)
	if active = len(d.peers) > 0 || len(d.own.complaints) > 0; active {
		d.clients.update(d.o.Clients())
	} else {
		d.clients = meter{}
	}
	d.own.update(now, d.clients.mean(), d.slow)
	return d.newSuspects(), d.own.slow.holds, active
}

// follow adopts a view, and logs the changes of the verdict.
func (d *Detector) follow(v *ring.View) {
	if v == d.view {
		return
	}
	before := d.slow
	d.view, d.slow, d.remote, d.alive = v, Nodes(v), cluster.Remote(v), map[ring.NodeID]bool{}
	d.zones, d.hung = cluster.Zones(v), map[ring.NodeID]bool{}
	for _, n := range v.Nodes {
		d.alive[n.ID], d.hung[n.ID] = n.Alive, n.Hung
	}
	for id := range d.slow {
		if !before[id] {
			d.o.Logger.Warn("node is slow and hands over its coordinator role; run kai doctor", "node", id)
		}
	}
	for id := range before {
		if !d.slow[id] {
			d.o.Logger.Info("node no longer counts as slow", "node", id)
		}
	}
}

// Nodes returns the nodes that count as slow: those that gossip it, provided that most live members are healthy.
func Nodes(v *ring.View) map[ring.NodeID]bool {
	slow, members, healthy := map[ring.NodeID]bool{}, 0, 0
	for _, n := range v.Nodes {
		if !n.Alive || n.Slot < 0 {
			continue
		}
		members++
		if n.Slow {
			slow[n.ID] = true
		} else if !n.Hung {
			healthy++
		}
	}
	if 2*healthy <= members {
		return nil
	}
	return slow
}

// Slow reports whether this node counts as slow.
func (d *Detector) Slow() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.slow[d.o.Self]
}

// Suffering reports whether this node counts as slow and its own clients suffer.
func (d *Detector) Suffering() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.slow[d.o.Self] && d.own.suffering.holds
}
