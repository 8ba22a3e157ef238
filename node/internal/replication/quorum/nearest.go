package quorum

import (
	"slices"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/confirmed"
	"kai/node/record"
)

// A nearest read is a get that asks one replica, and continues as a quorum read unless that replica's answer suffices.
// See "Nearest reads" in DESIGN.md.

// maxNearestLag is how long a replica may owe this node an answer and still answer alone.
const maxNearestLag = 250 * time.Millisecond

// nearestRead is the part of a readOp for a nearest read. It is zero for any other get.
type nearestRead struct {
	replica mask // the nearest one, if the session may use it
	asked   mask // the same if it was asked first, and alone
	// write is the session's last write of the key if the replica may lack it. Only the session uses the pointer.
	write    *ownWrite
	version  record.Version // write.version
	began    time.Duration  // by clock.Now
	hasWrite bool           // the replica has that write
	alone    bool           // its answer has decided the get
}

// chooseNearest publishes the nearest replica of each partition, or no name for one without a replica in this zone. The
// choice ignores health, because a connection that has written keeps to one replica.
func (c *Coordinator) chooseNearest(routes *Routes, view *ring.View) {
	self, _ := view.Find(view.Self)
	remote := map[ring.NodeID]bool{}
	for _, n := range view.Nodes {
		remote[n.ID] = self.Zone != "" && n.Zone != "" && n.Zone != self.Zone
	}
	nearest := make([]ring.NodeID, routes.len)
	for p := range nearest {
		members := routes.group(ring.Partition(p)).conf.Members
		if slices.Contains(members, routes.self) {
			nearest[p] = routes.self
		} else if i := slices.IndexFunc(members, func(id ring.NodeID) bool { return !remote[id] }); i >= 0 {
			nearest[p] = members[i] // the first members are balanced, because they coordinate
		}
	}
	if old := c.nearest.Load(); old == nil || !slices.Equal(*old, nearest) {
		c.nearest.Store(&nearest)
	}
}

// readsNearest reports whether the gets of a segment may be nearest reads. A get that may turn into a write needs a
// quorum, and other gets of its key share its read.
func (s *Session) readsNearest(ops []record.Op) bool {
	mayWrite := func(op record.Op) bool { return !op.Mutates() && op.Mode&^record.Describe != 0 }
	return s.verifying || s.nearest() && !slices.ContainsFunc(ops, mayWrite)
}

// startNearest asks only the nearest replica, if that one may be able to answer alone.
func (o *readOp) startNearest(s *Session) bool {
	nearest, n, g := o.c.nearest.Load(), &o.nearest, o.g
	if nearest == nil || s.own != nil && !s.own.allows(*nearest, o.p, o.hash) {
		return false
	}
	n.replica, n.began = g.named((*nearest)[o.p])&^o.bad, s.began
	if s.own != nil {
		n.write = s.own.find(o.hash, o.key)
	}
	if n.write != nil {
		n.version = n.write.version
	}
	if n.replica == 0 || o.state != reading {
		return false
	}
	i := n.replica.first()
	if i == g.self && !o.contact(s.began).CaughtUp(o.hash) {
		return false // the quorum reads of a segment share their messages, unless they begin as nearest reads
	}
	m := &g.members[i]
	// The local replica is worth more patience: even when it lags, it saves a round trip.
	sick := m.pace.HandedOver.Load() || m.pace.Lag(s.began) > maxNearestLag ||
		i != g.self && m.pace.Avoided(s.began, uint8(o.hash>>16))
	if !m.replica.Healthy() || sick {
		return false
	}
	n.asked, o.valued = n.replica, i
	o.asked |= n.replica
	o.refs.Add(1)
	if o.here = i == g.self; !o.here {
		s.ask(o, i, false)
	}
	return true
}

// contact returns the local replica's contact for the key's partition, or nil.
func (o *readOp) contact(now time.Duration) *confirmed.Contact {
	return o.c.opts.Confirmed.Contact(o.p, o.g.conf.Epoch, now)
}

// suffices reports whether the nearest replica's record may answer the get. Only the replica knows whether the record
// is confirmed. o.mu is held.
func (o *readOp) suffices(enc []byte, isConfirmed bool) bool {
	n := &o.nearest
	if n.write != nil {
		if n.hasWrite = descends(enc, n.version); !n.hasWrite {
			return false
		}
	}
	return isConfirmed
}

// descends reports whether an encoded record is the state of that version, or a later one.
func descends(enc []byte, version record.Version) bool {
	if len(enc) == 0 || version == 0 {
		return false
	}
	var state record.Record
	record.View(enc, &state)
	return state.Lineage(version) == record.IsFolded
}

// endNearest counts the gets of a decided segment, and forgets the own writes that the nearest replica has.
func (s *Session) endNearest() {
	var alone, fallbacks uint64
	for _, sl := range s.slots {
		o := sl.read
		switch {
		case o == nil:
			continue
		case o.nearest.alone:
			alone++
		default:
			fallbacks++
		}
		// A quorum read returns the write or a later state, which is chosen. A replica that holds it cannot lose it.
		n := &o.nearest
		if n.write != nil && (n.hasWrite || o.state == agreed && !n.alone && o.ok&n.replica != 0) {
			n.write.settled = true
		}
	}
	if s.verifying {
		return
	}
	if alone > 0 {
		s.c.counters.NearestGets.Add(alone)
	}
	if fallbacks > 0 {
		s.c.counters.NearestFallbacks.Add(fallbacks)
	}
}
