package quorum

import (
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// markTouch leaves the value out of the lane's proposal if that keeps the one that is stored.
//
// A replica that lacks l.state refuses such a proposal, and gets the record by a hint. The next try sends the value if
// the quorum needs that replica, because its prepare then finds replicas that differ.
func (c *Coordinator) markTouch(l *lane, req *message.Request) {
	before, after := l.state.Value, l.next.Value
	kept := len(after) >= c.opts.TouchBytes && len(before) == len(after) && &before[0] == &after[0]
	if kept && (!l.prepared || l.unanimous) {
		field.SetTouch(req, l.state.Ballot)
	}
}

// offerState names the local replica's state in a prepare, so that replicas with the same state do not send its
// value back. It waits for the disk only if mayBlock is set, and only for an operation that probably keeps the value.
func (c *Coordinator) offerState(l *lane, g *Group, op *record.Op, mayBlock bool) record.Ballot {
	keeps := op.Kind == record.Touch || op.Kind == record.GetAndTouch || op.Kind == record.Add
	if g.self < 0 || len(g.members) == 1 || !c.readLocal(l, g, mayBlock && keeps) {
		return record.Ballot{}
	}
	// A reply without its record could not show that it is from a later era.
	if len(l.local.record) < c.opts.TouchBytes || record.PeekEra(l.local.record) > l.era {
		return record.Ballot{}
	}
	return l.local.ballot
}

// recall supplies the state that the replies to a prepare have left out. The round is closed.
func (r *round) recall(l *lane) {
	if len(r.state) == 0 && !r.max.IsZero() && r.max == l.local.ballot {
		r.state = append(r.state, l.local.record...)
	}
}
