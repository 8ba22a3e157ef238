package placement

import (
	"context"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/message"
)

func (m *Mover) healthy(id ring.NodeID) bool { return m.o.Peer(id).Healthy() }

// decidable reports whether enough of a partition's members look healthy to decide anything.
func (m *Mover) decidable(c ring.Configuration) bool {
	return replicas.ReadWrite.MetJointly(m.o.Quorum, c, m.healthy)
}

// there has the incoming members adopt c before any old member does, and reports whether enough of them have. Health
// hints may be half a second old, and a leaving node exits once no partition has moved to it for a while, but a node
// that has adopted c stays until it has handed over. All are probed before any is sent c, because one that adopts it
// may pass it on to the old members.
func (m *Mover) there(ctx context.Context, p ring.Partition, c ring.Configuration) bool {
	need := replicas.ReadWrite.Size(m.o.Quorum, len(c.Next))
	staying := func(id ring.NodeID) bool { return slices.Contains(c.Members, id) && m.healthy(id) }
	if replicas.Count(c.Next, staying) >= need {
		return true // none of the incoming members is needed, so all members can store c at the same time
	}
	for _, ask := range []message.Request{{Kind: message.Pulled}, {Kind: message.Configure, Configuration: c}} {
		ask.Partition, ask.Epoch = p, c.Epoch
		left := len(c.Next)
		for _, id := range c.Next {
			if slices.Contains(c.Members, id) {
				continue
			}
			switch status := m.send(ctx, id, ask).Status; {
			case status == message.Unreachable, status == message.TimedOut, status == message.NotVoting, ask.Kind == message.Configure && status != message.OK:
				left--
			}
			if left < need {
				return false
			}
		}
	}
	return true
}

// moving counts the partitions that move, and those whose first step is being decided by this node. Those that can be neither ended nor undone now do not count.
// yielding is how many of them yield to clients.
func (m *Mover) moving() (count, yielding int) {
	for p := range m.joint {
		if m.decidable(m.o.Configuration(p)) {
			if count++; !m.o.Pressing(p) {
				yielding++
			}
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for p := range m.busy {
		if m.joint[p].IsZero() {
			count++
		}
	}
	return count, yielding
}

// inVain reports whether a move should be undone: an incoming member is gone or has no room, or a member that is gone
// has to wait for it. A move that replaces one such member continues, because there may be no substitute for another.
// An optional move is also undone once a member that it keeps has been down for longer than a restart takes.
func (m *Mover) inVain(c ring.Configuration) bool {
	away := func(id ring.NodeID) bool { return m.o.Full(id) && !m.healthy(id) }
	if m.precedesRepair(c, away) {
		return true
	}
	replaced := func(id ring.NodeID) bool { return !slices.Contains(c.Next, id) && m.o.Gone(id) }
	return slices.ContainsFunc(c.Next, func(id ring.NodeID) bool {
		if slices.Contains(c.Members, id) {
			return m.o.Gone(id) && !slices.ContainsFunc(c.Members, replaced)
		}
		return m.o.Gone(id) || m.o.Full(id)
	})
}

// precedesRepair reports whether the move c keeps a member that is down, and replaces only members that could stay.
func (m *Mover) precedesRepair(c ring.Configuration, down func(ring.NodeID) bool) bool {
	if len(c.Next) != len(c.Members) {
		return false
	}
	dropped := without(c.Members, c.Next)
	mustGo := func(id ring.NodeID) bool { return m.o.Gone(id) || !m.healthy(id) }
	return len(dropped) > 0 && !slices.ContainsFunc(dropped, mustGo) && slices.ContainsFunc(c.Members, down)
}
