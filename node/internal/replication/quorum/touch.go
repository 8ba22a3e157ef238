package quorum

import (
	"slices"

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
	if l.keepsOmitted() || kept && (!l.prepared || l.unanimous) {
		field.SetTouch(req, l.state.Ballot)
	}
}

// offerState names the local replica's state in a prepare, so that replicas with the same state neither read its
// value nor send it back. It waits for the disk only if mayBlock is set, and for a value only if that probably stays.
func (c *Coordinator) offerState(l *lane, g *Group, op *record.Op, mayBlock bool) record.Ballot {
	worthWaiting := l.headOnly || op.Kind == record.GetAndTouch
	if g.self < 0 || len(g.members) == 1 && !l.headOnly || !c.readLocal(l, g, mayBlock && worthWaiting) {
		return record.Ballot{}
	}
	// A reply without its record could not show that it is from a later era.
	if len(l.local.record)+l.local.omitted < c.opts.TouchBytes || record.PeekEra(l.local.record) > l.era {
		return record.Ballot{}
	}
	return l.local.ballot
}

// recalls reports whether the replies to a prepare have left out the newest state, because l has offered it. The round
// is closed.
func (r *round) recalls(l *lane) bool {
	return len(r.state) == 0 && !r.max.IsZero() && r.max == l.local.ballot && len(l.local.record) > 0
}

// omittedValue stands for a stored value that a round has not read. Mutations can keep it or replace it.
var omittedValue = []byte{0}

func isOmitted(value []byte) bool { return len(value) > 0 && &value[0] == &omittedValue[0] }

// needsNoValue reports whether the mutations can be applied without the stored value.
func (l *lane) needsNoValue(batch []*mutation) bool {
	return !record.Internal(l.key) && !slices.ContainsFunc(batch, func(m *mutation) bool { return m.op.NeedsValue() })
}

// takeLocal makes the record of the last readLocal the lane's state.
func (l *lane) takeLocal() {
	if record.View(l.local.record, &l.state); l.local.omitted > 0 {
		l.state.Value = omittedValue
	}
}

// keepsOmitted reports whether l.next has a value that only the replicas know.
func (l *lane) keepsOmitted() bool { return isOmitted(l.next.Value) }

// encode sets l.enc to l.next at ballot b, or to its head if the value is omitted.
func (l *lane) encode(b record.Ballot) {
	if l.next.Ballot = b; l.keepsOmitted() {
		l.enc = record.AppendHead(l.enc[:0], l.key, &l.next, l.local.record, l.local.omitted)
	} else {
		l.enc = record.Append(l.enc[:0], l.key, &l.next)
	}
}
