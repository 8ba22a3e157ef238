package quorum

import (
	"encoding/binary"
	"math/bits"
	"slices"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/confirmed"
	"kai/node/internal/replication/pace"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// Replica takes the register's messages for one node: the local replica, or the link to a peer.
type Replica interface {
	// Send never blocks for long. call.Completion.Done is called exactly once, perhaps before Send
	// returns. The request's slices need to stay valid until Send returns.
	Send(call *message.Call)
	// Flush pushes out what Send gathered.
	Flush()
	// Healthy is a hint: false when the node has not been heard of lately or does not vote.
	Healthy() bool
}

// Link is the way to another node. *peer.Client implements it.
type Link interface {
	Replica
	// Backlog returns for how long the node has asked bulk writers to wait, or 0 if it does not.
	Backlog() time.Duration
	// Hedged reports that the node was so slow that another one has been asked too.
	Hedged()
}

// Local is the replica of this node, which can answer from memory at once. *replica.Replica implements it.
type Local interface {
	Replica
	// ReadNow is message.Read: with the ballot of key, and its record appended to dst. known=false:
	// only Send can tell.
	ReadNow(dst []byte, p ring.Partition, epoch uint32, hash uint64, key []byte) (s message.Status, b record.Ballot, enc []byte, known bool)
	// WarmIndex and WarmEntry say that a key of that hash is about to be read so: in a batch first the
	// one for all of them, then the other.
	WarmIndex(hash uint64)
	WarmEntry(hash uint64)
	SumWith(p ring.Partition, hash uint64, key []byte, b record.Ballot) (sum uint64, ok bool)
	ConfirmLeaves(p ring.Partition, c *confirmed.Contact, agreed func(leaf int, sum uint64) bool)
	Unloaded(ring.Partition) bool
}

// Group is the replicas of one partition under one configuration. Immutable.
type Group struct {
	conf     ring.Configuration
	quorum   sizes // of Members
	next     sizes // of Next, while joint
	members  []member
	old, new mask // which members are in conf.Members, and in conf.Next
	self     int  // index in members, or -1
}

// sizes are the quorums of one list of members.
type sizes struct{ read, write int }

func sizesOf(q ring.Quorum, members []ring.NodeID) sizes {
	return sizes{replicas.Read.Size(q, len(members)), replicas.Write.Size(q, len(members))}
}

type member struct {
	id      ring.NodeID
	replica Replica
	link    Link  // replica if it is on another node, and otherwise nil
	local   Local // replica if it is on this node, and otherwise nil
	pace    *pace.Node
}

// unbound is the speed of a member until a coordinator has taken its routes.
var unbound = new(pace.Node)

// mask is a set of members of a group, by index.
type mask uint32

func (m mask) has(i int) bool { return m&(1<<i) != 0 }
func (m mask) count() int     { return bits.OnesCount32(uint32(m)) }

// first is the lowest member of a set that is not empty.
func (m mask) first() int { return bits.TrailingZeros32(uint32(m)) }

// reads reports whether the set is a read quorum: of the old and, while joint, of the new members.
func (g *Group) reads(m mask) bool {
	return (m&g.old).count() >= g.quorum.read && (g.new == 0 || (m&g.new).count() >= g.next.read)
}

// writes reports whether the set is a write quorum.
func (g *Group) writes(m mask) bool {
	return (m&g.old).count() >= g.quorum.write && (g.new == 0 || (m&g.new).count() >= g.next.write)
}

// damaged reports whether so many members hold damage that the others cannot be a read quorum, were they all there.
func (g *Group) damaged(m mask) bool { return m != 0 && !g.reads(g.all()&^m) }

// all is the set of all members.
func (g *Group) all() mask { return mask(1)<<len(g.members) - 1 }

// Routes says, for every partition, which replicas make its group. Immutable.
type Routes struct {
	// pages hold the groups, by partition; those with equal configurations may share one. With makes
	// a copy of one page: a node of a large cluster hears of many moves.
	pages  []*routesPage
	len    int
	quorum ring.Quorum
	self   ring.NodeID
	local  Local

	// For the roster: the groups that it has yet to bind, whether those are all, and whether it has.
	fresh        []*Group
	whole, bound bool
}

const routesPageSize = 256

type routesPage [routesPageSize]*Group

// NewRoutes resolves the configurations, by partition, of a cluster with quorum q. local is the replica of the node
// self, and linkTo is called once for each other node.
func NewRoutes(
	confs []ring.Configuration, q ring.Quorum, self ring.NodeID, local Local, linkTo func(ring.NodeID) Link,
) *Routes {
	pages := make([]*routesPage, (len(confs)+routesPageSize-1)/routesPageSize)
	r := &Routes{pages: pages, len: len(confs), quorum: q, self: self, local: local, whole: true}
	for i := range r.pages {
		r.pages[i] = new(routesPage)
	}
	links := map[ring.NodeID]Link{}
	link := func(id ring.NodeID) Link {
		if _, ok := links[id]; !ok {
			links[id] = linkTo(id)
		}
		return links[id]
	}
	shared := map[string]*Group{} // by epoch and members' ids
	var key []byte
	for p, conf := range confs {
		key = binary.LittleEndian.AppendUint32(key[:0], conf.Epoch)
		for _, ids := range [][]ring.NodeID{conf.Members, conf.Next} {
			for _, id := range ids {
				key = append(append(key, id...), '/')
			}
		}
		g := shared[string(key)]
		if g == nil || !g.conf.Equal(conf) {
			g = r.newGroup(conf, link)
			shared[string(key)], r.fresh = g, append(r.fresh, g)
		}
		r.pages[p/routesPageSize][p%routesPageSize] = g
	}
	return r
}

// Len is the number of partitions.
func (r *Routes) Len() int { return r.len }

func (r *Routes) group(p ring.Partition) *Group { return r.pages[p/routesPageSize][p%routesPageSize] }

// With returns routes in which p, which must be below Len, goes by conf, if that is newer; all other
// groups, and their ways to nodes, are those of r. It costs the same however many partitions there are.
func (r *Routes) With(p ring.Partition, conf ring.Configuration, linkTo func(ring.NodeID) Link) *Routes {
	old := r.pages[p/routesPageSize]
	if conf.Epoch <= old[p%routesPageSize].conf.Epoch {
		return r
	}
	var g *Group
	for _, have := range old {
		if have != nil && have.conf.Equal(conf) {
			g = have
			break
		}
	}
	next := *r
	if r.bound {
		next.fresh, next.whole, next.bound = nil, false, false
	}
	if g == nil {
		g = r.newGroup(conf, linkTo)
		next.fresh = append(slices.Clip(next.fresh), g)
	}
	changed := *old
	changed[p%routesPageSize] = g
	next.pages = slices.Clone(r.pages)
	next.pages[p/routesPageSize] = &changed
	return &next
}

func (r *Routes) newGroup(conf ring.Configuration, linkTo func(ring.NodeID) Link) *Group {
	g := &Group{conf: conf, quorum: sizesOf(r.quorum, conf.Members), self: -1}
	add := func(id ring.NodeID) mask {
		for i, m := range g.members {
			if m.id == id {
				return 1 << i
			}
		}
		m := member{id: id, pace: unbound}
		if id == r.self {
			g.self, m.local, m.replica = len(g.members), r.local, r.local
		} else {
			m.link = linkTo(id)
			m.replica = m.link
		}
		g.members = append(g.members, m)
		return 1 << (len(g.members) - 1)
	}
	for _, id := range conf.Members {
		g.old |= add(id)
	}
	if len(conf.Next) > 0 {
		g.next = sizesOf(r.quorum, conf.Next)
		for _, id := range conf.Next {
			g.new |= add(id)
		}
	}
	return g
}

// with is the member that r is, if it is one.
func (g *Group) with(r Replica) mask {
	for i := range g.members {
		if g.members[i].replica == r {
			return 1 << i
		}
	}
	return 0
}

// named is the member with that ID, if there is one.
func (g *Group) named(id ring.NodeID) mask {
	if i := slices.IndexFunc(g.members, func(m member) bool { return m.id == id }); i >= 0 {
		return 1 << i
	}
	return 0
}

// outrun reports that the silent members have been outrun, and returns those whose answers must be passed to answered.
func (g *Group) outrun(silent mask, now time.Duration) (tracked mask) {
	for ; silent != 0; silent &= silent - 1 {
		if g.members[silent.first()].pace.Outrun(now) {
			tracked |= 1 << silent.first()
		}
	}
	return tracked
}

// answered ends the tracked calls of some members, and returns the rest.
func (g *Group) answered(tracked, from mask, now time.Duration) mask {
	for m := tracked & from; m != 0; m &= m - 1 {
		g.members[m.first()].pace.Answered(now)
	}
	return tracked &^ from
}

// Reasons to pass over a member. Of two members, the one with the lower sum is preferred.
const (
	costMessage = 1 << iota // the segment has no other message for it
	costZone
	costNetwork
	costDistant
	costLagging
	costHandedOver
	costUnhealthy
)

// trouble is why m should not get a request now, or 0. spread is as for pace.Node.Avoided.
func (m *member) trouble(now time.Duration, spread uint8) int {
	switch {
	case !m.replica.Healthy():
		return costUnhealthy
	case m.pace.Avoided(now, spread):
		return costLagging
	}
	return 0
}

// prompt is the members that are not known to be sick: unhealthy, slow for a while, or lagging by lag now.
func (g *Group) prompt(now, lag time.Duration) (prompt mask) {
	for i := range g.members {
		if m := &g.members[i]; m.replica.Healthy() && !m.pace.HandedOver.Load() && m.pace.Lag(now) < lag {
			prompt |= 1 << i
		}
	}
	return prompt
}

// pick chooses the best member to read from outside asked, or -1. Among equals it begins at a place that spreads the
// load. near is the members that the segment uses anyway.
func (g *Group) pick(asked, near mask, spread uint64, now time.Duration) int {
	if g.self >= 0 && !asked.has(g.self) && g.members[g.self].trouble(now, uint8(spread>>8)) == 0 {
		return g.self
	}
	n, best, least := len(g.members), -1, 0
	for k, first := 0, int(spread%uint64(n)); k < n; k++ {
		i := first + k
		if i >= n {
			i -= n
		}
		if asked.has(i) {
			continue
		}
		cost := g.members[i].trouble(now, uint8(spread>>8))
		if i != g.self {
			cost += costNetwork
		}
		if g.members[i].pace.Remote.Load() {
			cost += costZone
		}
		if g.members[i].pace.Distant.Load() {
			cost += costDistant
		}
		if !near.has(i) {
			cost += costMessage
		}
		if best < 0 || cost < least {
			best, least = i, cost
		}
	}
	return best
}

// favoured picks the coordinator of mutations outside tried, or -1: the first of the members with the least trouble.
// It is a hint, not a lease: two coordinators are safe, only slower.
func (g *Group) favoured(tried mask, now time.Duration, spread uint8) int {
	best, least := -1, 0
	for i := range g.members {
		if tried.has(i) {
			continue
		}
		cost := g.members[i].trouble(now, spread)
		if g.members[i].pace.HandedOver.Load() {
			cost += costHandedOver
		}
		if cost == 0 {
			return i
		}
		if best < 0 || cost < least {
			best, least = i, cost
		}
	}
	return best
}
