package confirmed

import (
	"kai/node/message"
	"kai/node/record"
)

// These marks use fields that release 0.4.0 and earlier ones neither set nor read in such messages. A missing mark
// always costs a quorum read, so they need no cluster version.

var asking = record.Ballot{Epoch: 1, Stamp: 2}

// Ask marks a Read or ReadMany as a nearest read. The replica then reports which records it may answer alone with, in
// Reply.Recorded or Answer.Confirmed.
func Ask(q *message.Request) { q.Next = asking }

// IsAsked reports whether a Read or ReadMany has the mark of Ask.
func IsAsked(q *message.Request) bool { return q.Next == asking }

// MarkUnconditional marks an Accept whose record is that of a plain set. Its client is never answered with a refusal
// once a replica has stored it, so the record needs no confirmation.
func MarkUnconditional(q *message.Request) { q.Digest = true }

// IsUnconditional reports whether q has the mark of MarkUnconditional.
func IsUnconditional(q *message.Request) bool { return q.Kind == message.Accept && q.Digest }
