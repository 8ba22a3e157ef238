package quorum

import (
	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// A replica that has restarted refuses every ballot below its fence, and so all promises that coordinators have cached.
// The other replicas still make those proposals succeed, but each would be one copy short until its hint arrives.

// noteRefusal learns from a ballot for which m has refused a request. It reports whether the ballot is a rival's.
func (c *Coordinator) noteRefusal(p ring.Partition, m *member, promised record.Stamp) (rival bool) {
	// A new promise is of no use if this node's stamps cannot exceed the replica's.
	if promised.Slot() == c.ownSlot() || !c.opts.Stamps.Observe(p, promised) {
		return false
	}
	if promised.Slot() != noSlot {
		return true
	}
	if uint64(promised) > m.pace.Fence.Load() {
		m.pace.Fence.Store(uint64(promised))
	}
	return false
}

// fenced reports whether a member is known to refuse a ballot with that stamp.
func (g *Group) fenced(stamp record.Stamp) bool {
	for i := range g.members {
		if uint64(stamp) < g.members[i].pace.Fence.Load() {
			return true
		}
	}
	return false
}

// askForFences asks the members that have been unreachable whether they have restarted, so that promises are renewed
// before writes need them. The question is a prepare at the lowest ballot, which outbids nobody.
func (c *Coordinator) askForFences(p ring.Partition, g *Group, asked map[ring.NodeID]bool) {
	for i := range g.members {
		m := &g.members[i]
		if i == g.self || !m.pace.WasAbsent.Load() || asked[m.id] || !m.replica.Healthy() {
			continue
		}
		asked[m.id] = true
		key := probeKeys(c.routes.Load().len)[p]
		call := &message.Call{Completion: fenceQuestion{c, p, m}}
		call.Request = message.Request{
			Kind: message.Prepare, Partition: p, Epoch: g.conf.Epoch, Era: c.Era(), Hash: ring.Hash(key), Key: key,
			Ballot: record.Ballot{Epoch: g.conf.Epoch, Stamp: record.NewStamp(1, c.ownSlot())}, Timeout: c.opts.Timeout,
		}
		m.replica.Send(call)
		m.replica.Flush()
	}
}

// fenceQuestion takes one answer for askForFences.
type fenceQuestion struct {
	c  *Coordinator
	p  ring.Partition
	to *member
}

// Done implements message.Completion. A replica that does not vote yet is asked again in the next pass.
func (q fenceQuestion) Done(call *message.Call) {
	switch call.Reply.Status {
	case message.Nack:
		q.c.noteRefusal(q.p, q.to, call.Reply.Ballot.Stamp)
		q.to.pace.WasAbsent.Store(false)
	case message.OK:
		q.to.pace.WasAbsent.Store(false)
	}
}
