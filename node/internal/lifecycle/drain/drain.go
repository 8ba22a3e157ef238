// Package drain takes a node out of service without losing data. It hands partitions over, at an operator's request
// or when the node stops, and takes a final snapshot or hibernates if the stop ends a quorum.
// See DESIGN.md.
package drain

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
)

// Drainer carries out drains and stops. It is safe for concurrent use.
type Drainer struct {
	o       Options
	brief   bool // see brief.go
	cluster atomic.Pointer[Cluster]

	// These are written under mu, or by Stop once SetDrain is refused.
	state    atomic.Uint32
	draining atomic.Bool  // gossip says that this node should hold nothing
	shrinks  atomic.Bool  // even if partitions are left with fewer than N replicas
	frozenAt atomic.Int64 // in Unix nanoseconds; zero while the replica accepts writes

	// hungSince is when WatchDisk announced the current hang, or nil. abandoned is set, under mu, once the hang has
	// lasted for ReplaceAfter.
	hungSince atomic.Pointer[time.Time]
	abandoned atomic.Bool

	// hasInput is set while a stop waits, or is going to wait, for client input. See input.go.
	hasInput atomic.Bool

	// backedUp is set while a peer's final snapshot is known to hold every write of the cluster.
	backedUp atomic.Bool

	// suspensions carries the hibernation that a survey asks this node to join. completed is the one that the bucket
	// last showed as complete and undecided, or 0. tail names its tail if it had no snapshot of its own yet.
	suspensions chan uint32
	completed   atomic.Uint32
	tail        atomic.Pointer[string]
	// unresumable is the last hibernation from which this node has found that it cannot resume by itself.
	unresumable atomic.Uint32
	// troubledSince is when the first of Run's steps began that have not succeeded, or nil.
	troubledSince atomic.Pointer[time.Time]
	// claim is this node's last attempt to resume with its disk. woken is the last hibernation that the old disks have
	// ended or are about to end, and takenOver is set once empty nodes have won one. See claim.go.
	claim     atomic.Pointer[wakeClaim]
	woken     atomic.Uint32
	takenOver atomic.Bool

	mu sync.Mutex
	// Until when each peer wants unthrottled handovers, and until when any wants unthrottled snapshot reads.
	urgentUntil  map[ring.NodeID]time.Time
	pressedUntil map[ring.NodeID]time.Time
	readingUntil time.Time
	// undisturbed has an entry for each frozen peer, which is true if no link has come up since it froze.
	undisturbed map[ring.NodeID]bool
}

// New returns a Drainer in state Running.
func New(o Options) *Drainer {
	o.Timing = o.Timing.withDefaults()
	brief := o.Timeout == 0 && o.Hibernate
	if brief {
		o.Timeout = briefTimeout
	}
	return &Drainer{
		o: o, brief: brief, urgentUntil: map[ring.NodeID]time.Time{}, pressedUntil: map[ring.NodeID]time.Time{},
		undisturbed: map[ring.NodeID]bool{}, suspensions: make(chan uint32, 1),
	}
}

// Attach connects the Drainer to the cluster. Call it once, when the data path opens.
func (d *Drainer) Attach(c Cluster) {
	d.restoreClaim(&c)
	d.cluster.Store(&c)
}

// Draining reports whether this node has asked to hold no partitions.
func (d *Drainer) Draining() bool { return d.draining.Load() }

// Shrinks reports whether this node leaves even if partitions keep fewer than N replicas.
func (d *Drainer) Shrinks() bool { return d.shrinks.Load() }

// Stopping reports whether Stop has been called.
func (d *Drainer) Stopping() bool { return d.State() >= Waiting }

// PeerUp reports that a link to a peer was established, so a lost quorum may accept writes again.
func (d *Drainer) PeerUp() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.backedUp.Store(false)
	for id := range d.undisturbed {
		d.undisturbed[id] = false
	}
}

// Drain implements web.Drainer.
func (d *Drainer) Drain() console.Drain {
	status := console.Drain{NodeID: string(d.o.Self), Asked: d.Draining()}
	if c := d.cluster.Load(); c != nil {
		if status.Partitions = cluster.Held(c.Table, d.o.Self); status.Partitions > 0 {
			status.Reason = cmp.Or(d.cannotLeave(c, d.Shrinks()), d.noSpace(c))
		}
	}
	return status
}

// SetDrain implements web.Drainer. A drain does not survive a restart.
func (d *Drainer) SetDrain(on, shrink bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	c := d.cluster.Load()
	switch {
	case d.Stopping():
		return errors.New("this node is stopping")
	case c == nil:
		return cluster.ErrNotBootstrapped
	case on:
		if why := d.cannotLeave(c, shrink); why != "" {
			if d.cannotLeave(c, true) == "" {
				why += "; restart any nodes that are down, add a node, or run kai drain --shrink to continue with " +
					"fewer replicas"
			}
			return errors.New("cannot hand over this node's partitions: " + why)
		}
	case !c.Replica.Voting():
		return errors.New("cannot cancel the drain: this node does not vote; see kai status")
	}
	d.shrinks.Store(on && (shrink || d.count(isReceiver) < c.Quorum.N))
	if d.draining.Swap(on) != on {
		d.announce()
	}
	return nil
}

// count counts the other live nodes that have a slot and match.
func (d *Drainer) count(match func(ring.NodeInfo) bool) (count int) {
	for _, info := range d.o.Gossip.View().Nodes {
		if info.ID != d.o.Self && info.Alive && info.Slot >= 0 && match(info) {
			count++
		}
	}
	return count
}

func isReceiver(info ring.NodeInfo) bool { return !info.Draining && !info.Hung }

// cannotDrain explains why the partitions cannot keep N replicas without this node. It is empty if they can.
func (d *Drainer) cannotDrain(c *Cluster) string {
	if others := d.count(isReceiver); others < c.Quorum.N {
		return fmt.Sprintf("%d other nodes for %d replicas", others, c.Quorum.N)
	}
	if !c.Replica.Voting() {
		return "this node does not vote"
	}
	return ""
}

// cannotLeave is cannotDrain for a node that will not return. With shrink, one receiver is enough. One of two nodes
// may always leave, because the other can continue alone but not with an absent member.
func (d *Drainer) cannotLeave(c *Cluster, shrink bool) string {
	if others := d.count(isReceiver); (shrink && others > 0 || others == 1 && inPairs(c.Table)) && c.Replica.Voting() {
		return ""
	}
	return d.cannotDrain(c)
}

// noSpace explains why there are enough receivers but none with room for one of this node's partitions.
func (d *Drainer) noSpace(c *Cluster) string {
	full := d.count(func(info ring.NodeInfo) bool { return isReceiver(info) && info.Full })
	stuck := func(conf ring.Configuration) bool {
		return conf.Has(d.o.Self) && d.count(func(info ring.NodeInfo) bool {
			return isReceiver(info) && !info.Full && !slices.Contains(conf.Members, info.ID)
		}) == 0
	}
	others := d.count(isReceiver)
	if others >= c.Quorum.N && others-full < c.Quorum.N && slices.ContainsFunc(cluster.Configurations(c.Table), stuck) {
		return fmt.Sprintf("the disks of %d of %d other nodes are full or unresponsive", full, others)
	}
	return ""
}

// inPairs reports whether no partition has more than two members.
func inPairs(t cluster.Table) bool {
	return !slices.ContainsFunc(cluster.Configurations(t), func(c ring.Configuration) bool { return len(c.Members) > 2 })
}
