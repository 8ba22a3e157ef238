package field

import (
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// This file has the meanings of Reply.Ballot, Reply.Recorded and Reply.Result.

// SetReplicaFence adds the replica's purge fence to the reply to Sums or a Transfer.
func SetReplicaFence(r *message.Reply, fence record.Ballot) { r.Ballot = fence }

// ReplicaFence returns the purge fence in the reply to Sums or a Transfer.
func ReplicaFence(r *message.Reply) record.Ballot { return r.Ballot }

// SetResultVersion adds the version of the round that has decided a Mutate to its reply.
func SetResultVersion(r *message.Reply, v record.Version) { r.Ballot.Stamp = v }

// ResultVersion returns the version of the round that has decided a Mutate, or 0 if that had no ticket.
func ResultVersion(r *message.Reply) record.Version { return r.Ballot.Stamp }

// SetConfirmed says in the reply to a nearest Read whether the replica may answer alone with its record.
func SetConfirmed(r *message.Reply, confirmed bool) { r.Recorded = confirmed }

// Confirmed reports whether the reply to a nearest Read may decide it alone.
func Confirmed(r *message.Reply) bool { return r.Recorded }

// SetOversize makes r the refusal of a request whose key holds the given bytes, which exceed its SizeLimit.
func SetOversize(r *message.Reply, bytes uint32) {
	*r = message.Reply{Status: message.Busy, Result: record.Result{Number: uint64(bytes)}}
}

// Oversize returns the bytes that the key holds if the request was refused for its SizeLimit, and otherwise 0.
func Oversize(r *message.Reply) uint64 {
	if r.Status != message.Busy {
		return 0
	}
	return r.Result.Number
}

// SetNextCursor sets the key after which the next List continues. Empty means that there is no more.
func SetNextCursor(r *message.Reply, after []byte) { r.Result.Value = after }

// NextCursor returns the Cursor for the next List. It aliases r.
func NextCursor(r *message.Reply) []byte { return r.Result.Value }

// Late is what a coordinator tells the origin of a set or delete that a newer write has overtaken. If it leaves the
// decision to the origin, the status is NotStored, which those operations never have otherwise.
type Late uint64

const (
	// CameFirst says that the write counts as having come before the newer one.
	CameFirst Late = 1 << iota
	// Unproven says that the next readings of the clocks may settle the order.
	Unproven
	// Proposed says that a replica may have stored the write for a while, so that a nearest read could return it.
	Proposed
)

// SetLate adds l to the result of a set or delete. The origin removes it by setting 0.
func SetLate(res *record.Result, l Late) { res.Number = uint64(l) }

// LateOf returns what SetLate has added to the result of a set or delete.
func LateOf(res *record.Result) Late { return Late(res.Number) }
