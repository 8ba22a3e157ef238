// Package pace tracks which replicas answer later than the others, so that a coordinator can route around them.
//
// All evidence is relative. A node is charged only for the time by which other nodes have outrun it, so a slow client,
// a large request or an overloaded cluster does not make any one node look slow. Times are those of clock.Now.
package pace

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/base/ring"
)

const (
	// minTolerance is the least lag that counts. Below it, scheduling noise would move traffic all the time.
	minTolerance = 3 * time.Millisecond
	// toleranceFactor is how many usual write latencies a node may lag behind the others.
	toleranceFactor = 4
	// penaltyFactor is how many times its lag beyond the tolerance a node is avoided for. Its traffic returns over the
	// same time again.
	penaltyFactor = 4
	// resolution is how often a Node is written at most. Every request reads it, on every processor.
	resolution = time.Millisecond
	// maxPenalty bounds both periods.
	maxPenalty = 2 * time.Second
)

// Table holds one coordinator's view of the nodes, including its own. The zero Table is ready, and safe for concurrent
// use.
type Table struct {
	// Reads and Writes are the usual latencies of this node's requests.
	Reads, Writes Latency

	mu    sync.Mutex
	nodes map[ring.NodeID]*Node
}

// Node returns the state of a node, which is created on first use.
func (t *Table) Node(id ring.NodeID) *Node {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.nodes[id]
	if n == nil {
		if t.nodes == nil {
			t.nodes = map[ring.NodeID]*Node{}
		}
		n = &Node{ID: id, table: t}
		t.nodes[id] = n
	}
	return n
}

// Nodes returns the known nodes, sorted by ID.
func (t *Table) Nodes() []*Node {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.SortedFunc(maps.Values(t.nodes), func(a, b *Node) int { return cmp.Compare(a.ID, b.ID) })
}

// Retain forgets the nodes for which keep returns false.
func (t *Table) Retain(keep func(ring.NodeID) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.nodes, func(id ring.NodeID, _ *Node) bool { return !keep(id) })
}

// Tolerance is how far a node may lag behind the others without being avoided.
func (t *Table) Tolerance() time.Duration { return max(toleranceFactor*t.Writes.Usual(), minTolerance) }

// Node is what a coordinator knows about the speed of one node.
type Node struct {
	ID ring.NodeID
	// Remote says that the node is in another zone.
	Remote atomic.Bool
	// Zone is a hash of the node's zone, or 0 if it has none.
	Zone atomic.Uint64
	// Distant says that the round trip to the node's zone is several times the usual one, so reads prefer other zones.
	Distant atomic.Bool
	// Far says that it is so long that the node is always avoided. Lag cannot show that: the writes that the node
	// coordinates raise the tolerance.
	Far atomic.Bool
	// HandedOver says that the node has given up its coordinator role, because it has been slow for a while.
	HandedOver atomic.Bool
	// Down says that the node has been unreachable for a while.
	Down atomic.Bool
	// WasAbsent says that the node has been unreachable since it was last asked for its Fence.
	WasAbsent atomic.Bool
	// Fence is the stamp below which the node is known to refuse all ballots, because it has restarted.
	Fence atomic.Uint64

	table   *Table
	owed    atomic.Int64 // since when a call that others have outrun is unanswered; 0: none is tracked
	until   atomic.Int64 // the end of the time in which the node gets no traffic
	penalty atomic.Int64 // the length of the ramp that follows
	tracked atomic.Int64 // when a call was last tracked
	decided atomic.Int64
	hung    atomic.Int64 // since when the node reports a hung disk; 0: it does not
}

// SetHung notes whether the node reports a hung disk.
func (n *Node) SetHung(hung bool, now time.Duration) {
	if hung {
		n.hung.CompareAndSwap(0, cmp.Or(int64(now), 1))
	} else {
		n.hung.Store(0)
	}
}

// HungFor returns for how long the node has reported a hung disk, or 0.
func (n *Node) HungFor(now time.Duration) time.Duration {
	if since := n.hung.Load(); since != 0 {
		return now - time.Duration(since)
	}
	return 0
}

// Decide notes that the node has reported the result of a forwarded mutation.
func (n *Node) Decide(now time.Duration) {
	if now-n.Decided() >= resolution {
		n.decided.Store(int64(now))
	}
}

// Decided returns about when it last did.
func (n *Node) Decided() time.Duration { return time.Duration(n.decided.Load()) }

// Outrun reports that other nodes made a call to this one unnecessary at the given time. One such call is tracked at a
// time. If Outrun returns true it is this one, and the caller must call Answered when it ends in any way.
func (n *Node) Outrun(since time.Duration) bool {
	due := n.owed.Load() == 0 && since-time.Duration(n.tracked.Load()) >= resolution
	if !due || !n.owed.CompareAndSwap(0, int64(since)) {
		return false
	}
	n.tracked.Store(int64(since))
	return true
}

// Answered ends the call that Outrun tracks.
func (n *Node) Answered(now time.Duration) {
	excess := now - time.Duration(n.owed.Load()) - n.table.Tolerance()
	if penalty := min(penaltyFactor*excess, maxPenalty); penalty > 0 && int64(now+penalty) > n.until.Load() {
		n.penalty.Store(int64(penalty))
		n.until.Store(int64(now + penalty))
	}
	n.owed.Store(0)
}

// Lag returns for how long the tracked call has been unanswered, or 0.
func (n *Node) Lag(now time.Duration) time.Duration {
	if owed := n.owed.Load(); owed != 0 {
		return now - time.Duration(owed)
	}
	return 0
}

// Overdue reports whether the node lags beyond the tolerance right now.
func (n *Node) Overdue(now time.Duration) bool {
	lag := n.Lag(now)
	return lag > minTolerance && lag > n.table.Tolerance()
}

// Avoided reports whether a request should go to another node if it can. spread identifies a key or a partition:
// as the penalty runs out, more and more of its values return to the node, beginning with 0 and ending with 255.
func (n *Node) Avoided(now time.Duration, spread uint8) bool {
	return n.Far.Load() || n.Overdue(now) || int64(now) < n.until.Load()+n.penalty.Load()*int64(spread)/256
}

// Latency is a moving average that single outliers barely move.
type Latency struct{ mean atomic.Int64 }

// Usual returns the average, or 0 before the first observation.
func (l *Latency) Usual() time.Duration { return time.Duration(l.mean.Load()) }

// Observe adds a latency. Of two concurrent observations one may be lost.
func (l *Latency) Observe(d time.Duration) {
	old := l.Usual()
	if old == 0 {
		old = max(d, time.Microsecond)
	}
	l.mean.Store(int64(old + (min(d, 8*old+time.Millisecond)-old)/16))
}
