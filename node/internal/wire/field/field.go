// Package field gives a name and a type to each use of the fields that peer messages reuse.
//
// A release refuses a frame with a flag that it does not know, but ignores a known field where it does not expect one.
// New features have therefore borrowed existing fields, and the bytes can no longer change. Only this package knows
// which field carries what. A test keeps other packages from using those fields directly, apart from these meanings:
//
//	Request.Key            the key of a record
//	Request.Ballot         the ballot that a Prepare, PrepareAll, Release or Vote is about
//	Request.Configuration  the configuration that a Configure announces
//	Op.Delta               the amount of an incr or decr
//	Reply.Ballot           the ballot of the key's state, or the higher ballot behind a Nack
//	Reply.Result           the result of a Mutate
//	Reply.Recorded         the result of a Mutate has a receipt in the key's chosen history
//
// message.Delta names the two ballots of a Transfer, and package record executes an Op. The compiler inlines the
// accessors, so they cost the request path nothing.
package field

import (
	"kai/node/internal/base/invariant"
	"kai/node/internal/wire/message"
)

// Flag is a meaning of Request.Digest. Its value is the kind of request in which it applies, so a kind has only one.
type Flag message.Kind

const (
	// BallotOnly makes the reply to a Read leave out the record.
	BallotOnly = Flag(message.Read)
	// LeafSums lets the answers to a ReadMany have the sums of their keys' leaves: see message.Answer.
	LeafSums = Flag(message.ReadMany)
	// Unconditional says that the record of an Accept is that of a plain set. Its client is never answered with a
	// refusal once a replica has stored it, so a nearest read needs no confirmation of it.
	Unconditional = Flag(message.Accept)
	// KeepsValue says that the origin of a Mutate can add its value to an Accept: see SetValueOfTicket.
	KeepsValue = Flag(message.Mutate)
	// RegistersOnly narrows a Transfer to the cluster's own records, which a replica serves even if it withholds the
	// partition.
	RegistersOnly = Flag(message.Transfer)
	// AwaitPull makes a replica hold its answer to Pulled until it has pulled, for a short time.
	AwaitPull = Flag(message.Pulled)
	// FromMemory makes a replica answer Busy if it would have to read its disk for Sums.
	FromMemory = Flag(message.Sums)
	// ConfirmOnly makes a Purge confirm its dead records. Without it, the replica deletes them.
	ConfirmOnly = Flag(message.Purge)
	// UseChangeLog lets a replica read its change log from the disk to answer a History request.
	UseChangeLog = Flag(message.History)
)

// Set turns the flag on or off in a request of its kind.
func (f Flag) Set(q *message.Request, on bool) {
	if invariant.Enabled {
		invariant.Check(q.Kind == message.Kind(f), "field: a flag of %v is set in %v", message.Kind(f), q.Kind)
	}
	q.Digest = on
}

// In reports whether q has the flag.
func (f Flag) In(q *message.Request) bool { return q.Digest && q.Kind == message.Kind(f) }
