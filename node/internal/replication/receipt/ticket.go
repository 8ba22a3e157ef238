// Package receipt lets any coordinator find out whether a forwarded mutation is part of a key's state, and with which
// result. See "Takeover" in node/internal/replication/quorum/DESIGN.md.
//
// The origin gives the mutation a Ticket. Every proposal carries a note, which names its parent version and has a
// receipt for each ticket in it. Replicas keep recent notes in a Log. A note is an immutable fact about a version, so
// any replica's copy will do, and losing one costs an answer but never makes one wrong.
package receipt

import (
	"encoding/binary"

	"kai/node/record"
)

// TicketLen is the length of an encoded Ticket.
const TicketLen = 17

// Ticket identifies a mutation across coordinators. The zero Ticket means that there is none.
type Ticket struct {
	ID uint64
	// After is below every version that contains the mutation. It bounds the search.
	After record.Stamp
	// Takeover says that another coordinator may have the mutation too.
	Takeover bool
}

// Append appends the encoding of t: ID (8), after (8), takeover (1). The zero Ticket appends nothing.
func (t Ticket) Append(dst []byte) []byte {
	if t.ID == 0 {
		return dst
	}
	dst = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(dst, t.ID), uint64(t.After))
	if t.Takeover {
		return append(dst, 1)
	}
	return append(dst, 0)
}

// ParseTicket is the inverse of Append.
func ParseTicket(b []byte) (t Ticket, ok bool) {
	if len(b) != TicketLen {
		return t, len(b) == 0
	}
	t = Ticket{binary.LittleEndian.Uint64(b), record.Stamp(binary.LittleEndian.Uint64(b[8:])), b[16] != 0}
	return t, t.ID != 0
}

// OnlyBy reports whether the lineage shows that the node in slot made every version of state that could contain the
// mutation. That node needs no notes, because it knows its own attempts.
func (t Ticket) OnlyBy(state *record.Record, slot uint16) bool {
	foreign := func(v record.Version) bool { return v > t.After && v.Slot() != slot }
	if state.Floor > t.After || foreign(state.Version) {
		return false
	}
	for i := range state.Recent.Len() {
		if foreign(state.Recent.At(i)) {
			return false
		}
	}
	return true
}

// Newest returns an upper bound of all versions in the history of state. Versions come from several clocks, so the
// last one need not be the highest.
func Newest(state *record.Record) record.Version {
	newest := max(state.Version, state.Floor)
	for i := range state.Recent.Len() {
		newest = max(newest, state.Recent.At(i))
	}
	return newest
}
