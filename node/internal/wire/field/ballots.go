package field

import (
	"math"

	"kai/node/internal/wire/message"
	"kai/node/record"
)

// This file has the meanings of Request.Next, Request.Ballot and Request.Before.

// SetNextPromise makes an Accept also promise b, which spares the key's next write its Prepare.
func SetNextPromise(q *message.Request, b record.Ballot) { q.Next = b }

// NextPromise returns the ballot to promise along with an Accept, or zero.
func NextPromise(q *message.Request) record.Ballot { return q.Next }

// SetKnownState names a state that the sender of a Prepare has. A replica with that state leaves it out of its reply.
func SetKnownState(q *message.Request, b record.Ballot) { q.Next = b }

// KnownState returns the ballot of the state that the sender of a Prepare has, or zero.
func KnownState(q *message.Request) record.Ballot { return q.Next }

// These values of Request.Next are marks, not ballots.
const (
	nearestEpoch, nearestStamp = 1, 2
	repairEpoch                = math.MaxUint32
)

// SetNearest marks a Read or ReadMany as a nearest read. The replica then reports which records it may answer alone
// with, in Confirmed or Answer.Confirmed.
func SetNearest(q *message.Request) { q.Next = record.Ballot{Epoch: nearestEpoch, Stamp: nearestStamp} }

// IsNearest reports whether a Read or ReadMany is a nearest read.
func IsNearest(q *message.Request) bool {
	return q.Next == record.Ballot{Epoch: nearestEpoch, Stamp: nearestStamp}
}

// SetForRepair marks a request as part of the repair of a partition that is damage.Lost. A PrepareAll then also ends
// the partition's holds. A local write leaves the partition's tally as it is. A Transfer returns what is readable, even
// from a replica that is damaged itself; it cannot also have a message.Delta, whose fence takes the same field.
func SetForRepair(q *message.Request) { q.Next = record.Ballot{Epoch: repairEpoch} }

// IsForRepair reports whether q has the mark of SetForRepair.
func IsForRepair(q *message.Request) bool { return q.Next == record.Ballot{Epoch: repairEpoch} }

// SetPurgeFence sets the fence under which a Purge confirms its dead records.
func SetPurgeFence(q *message.Request, fence record.Ballot) { q.Ballot = fence }

// PurgeFence returns the fence of a Purge.
func PurgeFence(q *message.Request) record.Ballot { return q.Ballot }

// SetTouch makes an Accept a touch: its record keeps the value of the state at the given ballot, which is not sent.
func SetTouch(q *message.Request, state record.Ballot) { q.Touch, q.Ballot = true, state }

// TouchedState returns the ballot of the state whose value a touch keeps.
func TouchedState(q *message.Request) record.Ballot { return q.Ballot }

// ticketEpoch marks the TouchedState of an Accept as a ticket. No state has that epoch.
const ticketEpoch = math.MaxUint32

// SetValueOfTicket leaves out the value of an Accept for the node that has forwarded it with that ticket. The Accept
// then describes no Prior. That node must have set KeepsValue.
func SetValueOfTicket(q *message.Request, ticket uint64) {
	q.Touch, q.Ballot, q.Before = true, record.Ballot{Epoch: ticketEpoch, Stamp: record.Stamp(ticket)}, message.Before{}
}

// ValueOfTicket returns the ticket of the mutation that has the value of an Accept, if it names one.
func ValueOfTicket(q *message.Request) (ticket uint64, named bool) {
	return uint64(q.Ballot.Stamp), q.Touch && q.Ballot.Epoch == ticketEpoch
}

// AddValue undoes SetValueOfTicket, given the whole record.
func AddValue(q *message.Request, enc []byte) {
	q.Touch, q.Ballot, q.Record = false, record.Ballot{}, enc
}

// Prior describes the state that an Accept replaces. A replica whose leaf has the same sum holds that state too, and
// need not look it up.
type Prior struct {
	// Ballot shares its field with TouchedState, which is the same state.
	Ballot record.Ballot
	// Holds is the state's record.Holds.
	Holds uint32
	// LeafSum is the sum of the key's leaf at a replica that held the state.
	LeafSum uint64
}

// SetPriorState describes the state that an Accept replaces.
func SetPriorState(q *message.Request, p Prior) {
	q.Ballot, q.Before = p.Ballot, message.Before{Known: true, Holds: p.Holds, Sum: p.LeafSum}
}

// PriorState returns the state that an Accept replaces, if its sender has described it.
func PriorState(q *message.Request) (p Prior, described bool) {
	return Prior{Ballot: q.Ballot, Holds: q.Before.Holds, LeafSum: q.Before.Sum}, q.Before.Known
}

// SetSizeLimit sets the most that the key of a Read, Prepare or Mutate may hold, or no limit for 0. Beyond it, the
// reply is a refusal with Oversize.
func SetSizeLimit(q *message.Request, bytes uint32) {
	q.Before = message.Before{Known: bytes != 0, Holds: bytes}
}

// SizeLimit returns the most that the key of q may hold, if its sender has set a limit.
func SizeLimit(q *message.Request) (bytes uint32, limited bool) {
	return q.Before.Holds, q.Before.Known && q.Kind != message.Accept
}
