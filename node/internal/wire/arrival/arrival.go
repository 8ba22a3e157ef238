// Package arrival holds the evidence with which a late write yields to a newer one: when each write reached its node,
// and how the monotonic clocks of the nodes relate. See "Late writes" in node/internal/replication/quorum/DESIGN.md.
//
// Nothing here is stored, and no wall clock is read. Without evidence, a write is applied.
package arrival

import (
	"encoding/binary"
	"time"
)

// Mark says when a write reached Kai. The zero Mark means that this is unknown.
type Mark struct {
	// At is the time by the monotonic clock of the process that received the write, and Clock identifies that clock.
	At    time.Duration
	Clock uint32
	// Policy belongs to a write that is still to be applied.
	Policy Policy
	// Effect belongs to a write that has replaced or deleted its key's value.
	Effect Effect
}

// Known reports whether m has a time.
func (m Mark) Known() bool { return m.Clock != 0 }

// Policy says what a coordinator does with a write that a newer one has overtaken.
type Policy uint8

const (
	// Apply carries the write out regardless.
	Apply Policy = iota
	// Yield answers the write as if it had come first. If that answer could be false, it acts as Report.
	Yield
	// Report changes nothing, and leaves the decision to the node that has the client's connection.
	Report
	// Trust is Yield for an order that is measured but not proven.
	Trust
)

// Effect says what a write has done, and thereby which writes its reply allows to have come just before it.
type Effect uint8

const (
	// Overwrote is a set of a key that had a value.
	Overwrote Effect = iota + 1
	// Created is a set of a key that had none.
	Created
	// Added needed the key to have no value.
	Added
	// Replaced needed the key to have any value.
	Replaced
	// Deleted needed the same, and left none.
	Deleted
	// Swapped needed the key to have a particular value.
	Swapped
	// Missed is a delete of a key without a value. It may write nothing, so replicas note it at its prepare.
	Missed
)

// Len is the length of an encoded Mark.
const Len = 14

// policyMask leaves out a bit that release 0.7.0 may set.
const policyMask = 0x7f

// Append appends the encoding of m: time (8), clock (4), policy (1), effect (1).
func (m Mark) Append(dst []byte) []byte {
	dst = binary.LittleEndian.AppendUint64(dst, uint64(m.At))
	dst = binary.LittleEndian.AppendUint32(dst, m.Clock)
	return append(dst, byte(m.Policy), byte(m.Effect))
}

// Parse is the inverse of Append. It returns the zero Mark if b is too short.
func Parse(b []byte) Mark {
	if len(b) < Len {
		return Mark{}
	}
	return Mark{
		At: time.Duration(binary.LittleEndian.Uint64(b)), Clock: binary.LittleEndian.Uint32(b[8:]),
		Policy: Policy(b[12] & policyMask), Effect: Effect(b[13]),
	}
}
