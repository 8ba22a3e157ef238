// Package message defines what coordinators say to replicas and what replicas answer
// (node/internal/replication/quorum/DESIGN.md, "The register"), as values and as bytes. It does no I/O.
//
// It is a room of its own, below quorum, replica and peer, because a consumer's interface
// (quorum.Replica) can only be met by a sibling if both speak types from below.
package message

import (
	"slices"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/arrival"
	"kai/node/record"
)

// Kind of a request.
type Kind uint8

const (
	// Read asks for the accepted state of a key (Digest: for its ballot only).
	Read Kind = 1 + iota
	// Prepare asks for a promise to accept nothing below Ballot.
	Prepare
	// Accept asks to accept Record (which carries Ballot), and to promise Next.
	Accept
	// Mutate asks a coordinator to run Op; it is how mutations are forwarded.
	Mutate
	// Configure tells a replica that is behind the configuration of Partition.
	Configure
	_ // retired
	// ReadMany is a Read of several keys, whatever their partitions: see Items. The partition and epoch
	// of the request itself mean nothing. With Digest, answers may have sums: see Answer. A Key is the ID of a sender
	// that probes its contact; a node that has no link to that sender is Busy.
	ReadMany
	// Transfer asks a replica for a page of Partition's records: those behind Key, from the first on if
	// that is empty. Items of the reply is a page. With Items, a LeafSet, only records of those leaves are
	// asked for, of whatever configuration. Ballot and Next may hold a Delta.
	// With Digest, the page holds only the cluster's registers, and a replica answers even if it withholds the
	// partition.
	Transfer
	// Pulled asks a replica that is new in the joint configuration Epoch whether it has all that its
	// old members held: OK, or Busy for not yet.
	Pulled
	// Configurations asks a node which configurations it knows that are newer than those of Items: the
	// epochs of the partitions from Partition on, 4 bytes each. Items of the reply is what
	// node/internal/cluster/placement makes of it.
	Configurations
	// Sums asks a replica for the sums of Partition's leaves: Items of the reply, 8 bytes each. With Items,
	// 8 bytes, the root of the asker's own: the reply has none if the replica's root is the same. With Digest a replica
	// that would have to look at its disk for them is Busy.
	Sums
	// Purge is about the dead records of Partition that Items lists, by AppendDead. With Digest it asks a
	// replica to confirm them, under the purge fence Ballot; without, to forget those that all confirmed. Items
	// of the reply: one byte each, 1 for yes.
	Purge
	// PrepareAll is a Prepare at Ballot of all keys of Partition. Items of the reply are the sums of its leaves,
	// as of then: see PromisedLeaf.
	PrepareAll
	// Hints tells a node of keys whose newest state it has missed, by AppendItem, at most MaxItems, so that it
	// reads them from the sender, whose id is Key. It is answered when it has: Items of the reply is an
	// answer, without a record, for each; one that is not OK has not been taken over.
	Hints
	// Report asks a node how its transfers go: Items of the reply is what package node makes of it.
	Report
	_ // a frame of this type is a reply: TypeReply
	// Digests asks a node in which groups of partitions it knows other epochs than the sender. Items, and
	// those of the reply, are what node/internal/cluster/placement makes of them.
	Digests
	// Gather asks a member of Partition to take over what the members of Configuration hold that it does not: OK when
	// that is done, Busy until then.
	Gather
	// Changes is a request of continuous backup. Package node/internal/bucket/continuous defines its Items.
	Changes
	// List asks a replica for the next page of Partition's client values behind Key. Items of the reply describes
	// them, by AppendListed. Result.Value is the key to continue behind, or empty at the end of the partition.
	List
	// Eras only exchanges eras with a member of Partition.
	Eras
	// History asks a replica's change index about Partition. Items are questions (AppendQuestion), and Items of the
	// reply are the answers to the first of them, at least one (AppendChanges). With Digest, the replica may read its
	// change log from the disk.
	History
	// Fetch asks a replica for the records of keys of Partition (AppendKey). Items of the reply are the records of the
	// first keys, at least one (AppendFetched).
	Fetch
	// Query is an operator's question to a node. Key is its topic, and Items are JSON. See node/internal/cluster/query.
	Query
	// FlushState exchanges what two nodes know about flush_all. Package node/internal/frontend/keyspace defines its
	// Items.
	FlushState
	// Receipts asks for the notes that a replica has of proposals for Key. Package node/internal/replication/receipt
	// defines its Items.
	Receipts
	// Release ends the hold on Key at Ballot without a write.
	Release
	// Vote tells the origin of a forwarded mutation that the replica whose ID is Key has accepted the proposal at
	// Ballot. Items is the note of that proposal.
	Vote
	numKinds
)

var kindNames = [numKinds]string{"none", "read", "prepare", "accept", "mutate", "configure", "unknown", "read_many", "transfer", "pulled", "configurations",
	"sums", "purge", "prepare_all", "hints", "report", "reply", "digests", "gather", "changes", "list", "eras",
	"history", "fetch", "query", "flush_state", "receipts", "release", "vote"}

func (k Kind) String() string {
	if k < numKinds {
		return kindNames[k]
	}
	return "unknown"
}

// TraceLen is the room for trace context: 16 bytes trace id, 8 span id, 1 flags.
const TraceLen = 25

// Sampled reports whether the context of a trace says that all nodes are to keep their part: the lowest bit of its flags.
func Sampled(trace *[TraceLen]byte) bool { return trace[TraceLen-1]&1 != 0 }

// Request is one message to one node. Slices belong to the caller of Send and need to stay valid
// until Send returns.
//
// The meaning of several fields depends on Kind, here and in Reply. Package node/internal/wire/field names each.
type Request struct {
	Kind   Kind
	Digest bool
	// Hold asks a Prepare to keep others away from the key, for Timeout if they wait. On an Accept it marks the holder.
	Hold bool
	// Touch says that the Record of an Accept has the value of the state at Ballot. That value is not sent, and a
	// replica without that state answers Nack.
	Touch bool
	// InMemory asks a Read to be answered before Send returns: as Busy, if that takes the disk. It is
	// for the local replica, and not sent.
	InMemory bool
	// Unborn asks a Read, as every Prepare does, for the floor of the lineage of a key that is not there. It is for
	// the local replica, and not sent.
	Unborn bool
	// Copied marks an Accept of another replica's record, which is taken whatever its era. It is for the local
	// replica, and not sent.
	Copied bool
	// Bulk says that the reply may be large, so that a link keeps the request away from small ones. It is not sent.
	Bulk      bool
	Partition ring.Partition
	// Epoch of the configuration the sender goes by.
	Epoch uint32
	// Era of the operation; see record.Flushed. A replica stores a later era than its own before it answers.
	Era uint32
	// Hash is ring.Hash(Key).
	Hash   uint64
	Key    []byte
	Ballot record.Ballot
	// Next is the ballot to promise along with an Accept; zero for none. On a Prepare it names a state that the sender
	// has, and which the reply may leave out.
	Next record.Ballot
	// Before may describe the state that an Accept replaces, whose ballot is Ballot. On a Read, Prepare or Mutate,
	// its Holds is the most that the key may hold: beyond it the reply is Busy, with the size in Result.Number.
	Before Before
	// Record is the encoded record of an Accept.
	Record []byte
	// Items of a ReadMany, by AppendItem. A Mutate may have a ticket here, and an Accept a note: see
	// node/internal/replication/receipt.
	Items []byte
	// Origins of a Mutate or an Accept ask for a Vote: see node/internal/replication/receipt.
	Origins []byte
	// Arrival says when a write reached Kai: on a Mutate its own, and on an Accept the one that last replaced or deleted
	// the value. A Prepare with any Arrival asks for Reply.Replaced.
	Arrival arrival.Mark
	// Op of a Mutate; Op.Key equals Key.
	Op record.Op
	// Configuration of a Configure.
	Configuration ring.Configuration
	// Timeout is how long the sender waits, from Send on; on the wire in whole milliseconds.
	Timeout time.Duration
	Trace   [TraceLen]byte
	// Came is when a link read the request, or this node's coordinator made it, by clock.Now; 0: unknown. It is not sent.
	Came time.Duration
}

// Before is what a replica must know about a state to replace it. A replica whose leaf has the same sum holds that state
// too, and need not look it up.
type Before struct {
	Known bool
	// Holds is the state's record.Holds.
	Holds uint32
	// Sum is that of the key's leaf at a replica that held the state.
	Sum uint64
}

// Status of a reply: a closed set.
type Status uint8

const (
	// OK: done; Ballot is the accepted ballot of the key (Read, Prepare), Record its state.
	OK Status = 1 + iota
	// Nack: a higher ballot was promised or accepted; Ballot is that ballot.
	Nack
	// ClockReject: the ballot is too far ahead of the replica's clock, or a Mutate's ticket is of a time for which the
	// coordinator cannot answer.
	ClockReject
	// WrongEpoch: the replica goes by Configuration. If that is older than the sender's, the
	// sender may Configure the replica and try again.
	WrongEpoch
	// NotReplica: the node is no replica of the partition.
	NotReplica
	// Corrupt: the stored state failed its checksum.
	Corrupt
	// NotVoting: the node refuses to take part (amnesia, failed disk, shutting down).
	NotVoting
	// Busy: a bounded queue is full, or, with Items as NoRoom says, the disk; nothing was done.
	Busy
	// Unreachable: the request was not sent; nothing was done. Made by the sender's side.
	Unreachable
	// TimedOut: no answer in time, or the connection broke after sending; anything may have been
	// done. Made by the sender's side.
	TimedOut
	// Invalid: the node could not understand the request.
	Invalid
	// Unsupported: the node does not know the topic of a Query; nothing was done.
	Unsupported
	numStatus
)

var statusNames = [numStatus]string{"none", "ok", "nack", "clock_reject", "wrong_epoch", "not_replica", "corrupt", "not_voting", "busy", "unreachable", "timed_out", "invalid", "unsupported"}

func (s Status) String() string {
	if s < numStatus {
		return statusNames[s]
	}
	return "unknown"
}

// Refused reports a status after which the request has certainly had no effect.
func (s Status) Refused() bool {
	switch s {
	case ClockReject, WrongEpoch, NotReplica, NotVoting, Busy, Unreachable, Invalid, Unsupported:
		return true
	}
	return false
}

// NoRoom reports whether a replica refused a write because its disk is full: asking again soon is no use.
func (r *Reply) NoRoom() bool { return r.Status == Busy && len(r.Items) == 1 && r.Items[0] == noRoom }

// SayNoRoom makes r that refusal.
func (r *Reply) SayNoRoom() { r.Status, r.Record, r.Items = Busy, nil, []byte{noRoom} }

const noRoom = 1

// Reply is the answer to one Request. Its slices are valid only until Done returns, and belong to
// whoever answered: nobody else writes to them.
type Reply struct {
	Status Status
	// Held tells the holder of a key that its hold lasted until this Accept or Release.
	Held bool
	// Recorded says that a receipt of a Mutate's Result is part of the key's chosen history. On a Read it is
	// Answer.Confirmed.
	Recorded bool
	// LaterEra is the replica's era if that is later than the request's, and otherwise 0.
	LaterEra uint32
	Ballot   record.Ballot
	// Record is the encoded, checked state; empty for a digest or a key never written.
	Record        []byte
	Configuration ring.Configuration
	// Items of a ReadMany, by AppendAnswer, in the order of the request's; of a Transfer, a page.
	Items []byte
	// Replaced is the Arrival with which the state of a Prepare was accepted, if the replica remembers it.
	Replaced arrival.Mark
	// Result of a Mutate.
	Result record.Result
	// Timing is the replica's own account of the request, for traces.
	Timing Timing
	// Came is when a link read the reply, or this node's replica had it, by clock.Now; 0: unknown, so just now. It is not sent.
	Came time.Duration
}

// Timing is a replica's own account of one request, in microseconds, saturating.
type Timing struct {
	Queue uint32 // waiting before it was looked at
	Store uint32 // in the store, commit included
}

// Call is a request, or its answer. Whoever it is sent to has it until Send returns, no longer, and
// answers by whatever Call it has at hand: so a sender can use one again at once, for the next member
// even, and nothing of it waits in memory, getting cold, while its request is under way.
type Call struct {
	Request
	Reply
	// Completion is told the answer.
	Completion Completion
	// Index is the sender's to use; the answer has it, too.
	Index int
	// Room is the sender's memory for a replica of this process that answers before Send returns: it
	// appends to Room[:0] what it answers with, and leaves it here when it has grown. It is apart from
	// Reply, whose slices may be a link's: a Call that is used again must not take those for its own.
	Room []byte
}

// Keep returns a call for whoever answers c only after Send has returned: a copy, with memory of its
// own, but for the lists of a Configuration, which nobody changes. It takes Room along, which Reply's
// slices may be in.
func (c *Call) Keep() *Call {
	k := *c
	c.Room = nil
	k.Key, k.Request.Record, k.Request.Items = slices.Clone(c.Key), slices.Clone(c.Request.Record), slices.Clone(c.Request.Items)
	k.Op.Key, k.Op.Value = k.Key, slices.Clone(c.Op.Value)
	k.Origins = slices.Clone(c.Origins)
	return &k
}

// Completion hears of answered calls.
type Completion interface {
	// Done is called exactly once per Send, on any goroutine, perhaps before Send returns, with a Call
	// whose Reply and Index count; its request need not be the one that was sent. It must not block,
	// and must copy what it keeps: the Call and its slices are good until Done returns.
	Done(*Call)
}
