// Package message defines the requests that nodes send to each other and their replies, as values and as bytes. It does
// no I/O. "The register" in the notes of package quorum explains the protocol.
package message

import (
	"slices"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/arrival"
	"kai/node/record"
)

// Kind is the type of a request. Its numbers are on the wire, so they never change. In the comments, Items is the
// request's field, and a function in parentheses builds it.
type Kind uint8

const (
	// Read asks for the accepted state of Key. With Digest, it asks only for the ballot.
	Read Kind = 1 + iota
	// Prepare asks for a promise to accept nothing below Ballot.
	Prepare
	// Accept asks a replica to store Record, which carries its ballot, and to promise Next.
	Accept
	// Mutate forwards Op to the node that is to coordinate it.
	Mutate
	// Configure gives a replica that is behind the current Configuration of Partition.
	Configure
	_ // retired
	// ReadMany reads several keys of any partitions (AppendItem), and ignores Partition and Epoch. With Digest, an
	// Answer may have the sum of the key's leaf. A Key is the ID of a sender that probes its contact with this node;
	// the reply is Busy if there is no link to it.
	ReadMany
	// Transfer asks for the page of Partition's records that follows Key, or for the first if Key is empty. If Items
	// holds a LeafSet, it asks only for those leaves, whatever the configuration. Ballot and Next may hold a Delta.
	// With Digest, it asks only for the cluster's registers, which a replica sends even if it withholds the partition.
	Transfer
	// Pulled asks a new member of the joint configuration Epoch whether it has copied all that the old members held.
	// The reply is OK, or Busy until it has.
	Pulled
	// Configurations asks for the configurations that are newer than the sender's. Items holds the sender's epochs of
	// the partitions from Partition on, in 4 bytes each. Package placement defines the reply.
	Configurations
	// Sums asks for the sums of Partition's leaves, in 8 bytes each. If Items holds the root of the sender's own sums
	// and the replica's is the same, the reply has none. With Digest, a replica that would have to read its disk is
	// Busy.
	Sums
	// Purge lists tombstones and expired records of Partition (AppendDead). With Digest, the replica confirms them
	// under the purge fence Ballot. Without, it removes them, because all members have confirmed. The reply has one
	// byte for each, which is 1 for yes.
	Purge
	// PrepareAll is a Prepare at Ballot for all keys of Partition. The reply has the sums of its leaves at that moment;
	// see PromisedLeaf.
	PrepareAll
	// Hints lists up to MaxItems keys whose newest state the receiver has missed (AppendItem). It reads them from the
	// sender, whose ID is Key, and then replies with one Answer for each: OK if it has stored the state.
	Hints
	// Report asks for the progress of a node's transfers. The sending package defines the reply.
	Report
	_ // a frame of this type is a reply: TypeReply
	// Digests asks in which groups of partitions the receiver knows other epochs than the sender. Package placement
	// defines Items and the reply.
	Digests
	// Gather asks a member of Partition to copy what the members of Configuration hold and it lacks. The reply is OK
	// when that is done, and Busy until then.
	Gather
	// Changes is a request of continuous backup. Package continuous defines Items.
	Changes
	// List asks for the page of Partition's client values that follows Key. The reply describes them (AppendListed).
	// Its Result.Value is the Key for the next page, or empty at the end of the partition.
	List
	// Eras only exchanges eras with a member of Partition.
	Eras
	// History asks a replica's change index about Partition (AppendQuestion). The reply answers at least the first
	// question (AppendChanges). With Digest, the replica may read its change log from the disk.
	History
	// Fetch asks for the records of some keys of Partition (AppendKey). The reply has at least the first
	// (AppendFetched).
	Fetch
	// Query is an operator's question. Key is its topic, and Items is JSON; see package query.
	Query
	// FlushState exchanges what two nodes know about flush_all. Package keyspace defines Items.
	FlushState
	// Receipts asks for a replica's notes of the proposals for Key. Package receipt defines Items.
	Receipts
	// Release ends the hold on Key at Ballot without a write.
	Release
	// Vote tells the origin of a forwarded mutation that the replica whose ID is Key has accepted the proposal at
	// Ballot. Items is the note of that proposal.
	Vote
	numKinds
)

var kindNames = [numKinds]string{
	"none", "read", "prepare", "accept", "mutate", "configure", "unknown", "read_many", "transfer", "pulled",
	"configurations", "sums", "purge", "prepare_all", "hints", "report", "reply", "digests", "gather", "changes",
	"list", "eras", "history", "fetch", "query", "flush_state", "receipts", "release", "vote",
}

func (k Kind) String() string {
	if k < numKinds {
		return kindNames[k]
	}
	return "unknown"
}

// TraceLen is the size of a trace context: a trace ID of 16 bytes, a span ID of 8, and a byte of flags.
const TraceLen = 25

// Sampled reports whether a trace context asks every node to record its part of the request.
func Sampled(trace *[TraceLen]byte) bool { return trace[TraceLen-1]&1 != 0 }

// Request is one message to one node. Its slices belong to the caller of Send, and must stay valid until Send returns.
//
// The meaning of several fields depends on Kind, here and in Reply. Package field has a name for each use.
type Request struct {
	Kind   Kind
	Digest bool
	// Hold asks a Prepare to keep others away from the key, for Timeout if they wait. On an Accept it marks the holder.
	Hold bool
	// Touch says that the Record of an Accept has the value of the state at Ballot. That value is not sent, and a
	// replica without that state answers Nack.
	Touch bool
	// InMemory asks the local replica to answer a Read before Send returns, with Busy if it would need the disk. It is
	// not sent.
	InMemory bool
	// Unborn asks the local replica to answer a Read of an absent key as it would a Prepare: with the floor of the
	// key's lineage. It is not sent.
	Unborn bool
	// HeadOnly lets the local replica answer a Read without the value: see Reply.Omitted. It is not sent.
	HeadOnly bool
	// Copied marks an Accept of another replica's record, which is taken whatever its era. It is for the local
	// replica, and not sent.
	Copied bool
	// Bulk says that the reply may be large, so that a link keeps the request away from small ones. It is not sent.
	Bulk      bool
	Partition ring.Partition
	// Epoch is that of the sender's configuration of Partition.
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
	// Items holds what the Kind describes. On a Mutate it may be a ticket, and on an Accept a note; see package
	// receipt.
	Items []byte
	// Origins names the nodes that want a Vote for a Mutate or an Accept; see package receipt.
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
	// Came is when a link read the request or the local coordinator made it, by clock.Now, or 0. It is not sent.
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

// Status is the outcome of a request.
type Status uint8

const (
	// OK means that the request was carried out. After a Read or Prepare, Ballot and Record are the key's accepted
	// state.
	OK Status = 1 + iota
	// Nack means that the replica has promised or accepted a higher ballot, which is in Ballot.
	Nack
	// ClockReject means that the ballot is too far ahead of the replica's clock, or that a Mutate's ticket is from a
	// time for which the coordinator cannot answer.
	ClockReject
	// WrongEpoch means that the replica uses another configuration, which is in the reply. If that is the older one,
	// the sender may send Configure and try again.
	WrongEpoch
	// NotReplica means that the node is not a member of the partition.
	NotReplica
	// Corrupt means that the stored state has failed its checksum.
	Corrupt
	// NotVoting means that the node takes part in no quorum: it has lost data, its disk has failed, or it is stopping.
	NotVoting
	// Busy means that nothing was done, because a queue is full, or the disk is; see Reply.NoRoom.
	Busy
	// Unreachable means that the request was not sent. The sender's side produces it.
	Unreachable
	// TimedOut means that no answer came in time, or that the connection broke after the request was sent. It may have
	// been carried out. The sender's side produces it.
	TimedOut
	// Invalid means that the node could not understand the request.
	Invalid
	// Unsupported means that the node does not know the topic of a Query, and has done nothing.
	Unsupported
	numStatus
)

var statusNames = [numStatus]string{
	"none", "ok", "nack", "clock_reject", "wrong_epoch", "not_replica", "corrupt", "not_voting", "busy", "unreachable",
	"timed_out", "invalid", "unsupported",
}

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

// NoRoom reports whether a replica has refused a write because its disk is full, so that a quick retry is useless.
func (r *Reply) NoRoom() bool { return r.Status == Busy && len(r.Items) == 1 && r.Items[0] == noRoom }

// SayNoRoom makes r that refusal.
func (r *Reply) SayNoRoom() { r.Status, r.Record, r.Items = Busy, nil, []byte{noRoom} }

const noRoom = 1

// Reply is the answer to one Request. Its slices belong to the answering side. They must not be changed, and are valid
// only until Done returns.
type Reply struct {
	Status Status
	// Held tells the holder of a key that its hold lasted until this Accept or Release.
	Held bool
	// Recorded says that a receipt of a Mutate's Result is part of the key's chosen history. On a Read it is
	// Answer.Confirmed.
	Recorded bool
	// LaterEra is the replica's era if that is later than the request's, and otherwise 0.
	LaterEra uint32
	// Omitted, unless 0, is the length of the value that Record lacks. It is not sent.
	Omitted uint32
	Ballot  record.Ballot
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
	// Came is when a link read the reply or the local replica produced it, by clock.Now. 0 means now. It is not sent.
	Came time.Duration
}

// Timing is a replica's own account of one request, in microseconds, saturating.
type Timing struct {
	Queue uint32 // waiting before it was looked at
	Store uint32 // in the store, commit included
}

// Call carries a request to Send, and a reply to Done. The receiver may use it only until Send returns, and may answer
// with another Call. A sender can therefore reuse one Call for all members, and no memory is tied up while a request is
// under way.
type Call struct {
	Request
	Reply
	// Completion receives the reply.
	Completion Completion
	// Index is for the sender's use, and comes back with the reply.
	Index int
	// Room is a buffer of the sender. A local replica that answers before Send returns builds its reply in it, and
	// stores it here again if it has grown. Reply's own slices cannot serve for that, because they may belong to a
	// link.
	Room []byte
}

// Keep returns a copy of c for a receiver that answers after Send has returned. The copy owns its slices, except those
// of a Configuration, which never change. It takes over Room, because Reply's slices may point into that.
func (c *Call) Keep() *Call {
	k := *c
	c.Room = nil
	k.Key = slices.Clone(c.Key)
	k.Request.Record, k.Request.Items = slices.Clone(c.Request.Record), slices.Clone(c.Request.Items)
	k.Op.Key, k.Op.Value = k.Key, slices.Clone(c.Op.Value)
	k.Origins = slices.Clone(c.Origins)
	return &k
}

// Completion hears of answered calls.
type Completion interface {
	// Done is called exactly once for each Send, on any goroutine, and perhaps before Send returns. Only the Call's
	// Reply and Index are meaningful. Done must not block, and must copy whatever it keeps.
	Done(*Call)
}
