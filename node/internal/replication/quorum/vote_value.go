package quorum

import (
	"bytes"

	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// An origin that counts votes still has the value of its mutation. If it is a replica too, its accept names the
// mutation's ticket instead of carrying that value back. See "Votes" in DESIGN.md.

// namedValueSize is the size from which a value is worth that, in units of Options.TouchBytes.
const namedValueSize = 16

// valueAtOrigin names a member that has the value of a proposal. The ticket is 0 if there is none.
type valueAtOrigin struct {
	member int
	ticket uint64
}

// findValueAtOrigin returns the member that has brought the value of l.next. It does so only once for a mutation,
// because its origin may have given up.
func (c *Coordinator) findValueAtOrigin(l *lane, g *Group, batch []*mutation) (at valueAtOrigin) {
	value := l.next.Value
	if len(value) < namedValueSize*c.opts.TouchBytes {
		return at
	}
	for _, m := range batch {
		if !m.valueAtOrigin || len(m.op.Value) != len(value) || &m.op.Value[0] != &value[0] {
			continue
		}
		for id := range m.origins.IDs {
			for i := range g.members {
				if i != g.self && string(g.members[i].id) == string(id) {
					m.valueAtOrigin = false
					return valueAtOrigin{i, m.ticket.ID}
				}
			}
		}
	}
	return at
}

// supplyValue completes an accept that names a mutation of this node. If that has finished, the accept stays a touch of
// a state that no replica has, and is refused.
func (c *Coordinator) supplyValue(call *message.Call) {
	ticket, named := field.ValueOfTicket(&call.Request)
	if !named {
		return
	}
	f := c.voteCounts.find(ticket)
	if f == nil {
		return
	}
	f.mu.Lock()
	// The forward may belong to another mutation by now.
	pending := f.voteCount.ticket == ticket && bytes.Equal(f.m.op.Key, call.Key)
	if pending {
		call.Room = append(append(call.Room[:0], call.Request.Record...), f.m.op.Value...)
	}
	f.mu.Unlock()
	if pending && record.Check(call.Key, call.Room) == nil {
		field.AddValue(&call.Request, call.Room)
	}
}
