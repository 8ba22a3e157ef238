package continuous

import (
	"encoding/binary"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
)

// The first byte of a message.Changes request is one of these. Fixed-size little-endian structs follow.
const (
	// opPoll carries queries. The reply has a pageHead and its entries for each of the first few.
	opPoll = 1 + iota
	// opScan carries a time in Unix nanoseconds, and a field.Cursor. The reply is a length-prefixed key to continue
	// after, empty at the end, and entries.
	opScan
	// opConfirm carries receipts. It has a field.VerifiedBucket if the sender has verified their marks.
	opConfirm
	// opDiscard carries recordings to stop.
	opDiscard
	// opRead carries entries of Request.Partition. The reply has a record without a key for each of the first few:
	// the member's state if its ballot is above the entry's, and otherwise nothing.
	opRead
	// opProof carries one proofNews, and its field.Sender.
	opProof
)

const (
	// pageBytes bounds the entries of a reply.
	pageBytes = 256 << 10
	// maxReceipts bounds the receipts of a request.
	maxReceipts = 4096
)

// mark is what a node knows about a partition's log, in Unix nanoseconds. The zero mark means nothing.
type mark struct {
	// Logged is the end of the newest watermark that a node has uploaded.
	Logged int64
	// Point is the recovery point. It is later than Logged if the partition has not changed since.
	Point int64
}

func (m mark) newest(other mark) mark {
	if other.Point > m.Point {
		return other
	}
	return m
}

// query asks a member for its journal of a partition.
type query struct {
	Partition ring.Partition
	Epoch     uint32
	Offset    uint64
}

// pageHead answers a query.
type pageHead struct {
	// Current means that the member votes and follows the query's epoch. Otherwise nothing else is set.
	Current bool
	Now     int64
	Mark    mark
	// The rest is zero for an incoming member of a joint configuration.
	Recording   uint64
	Started     int64
	Whole, More bool
	End         uint64 // offset after the entries
	Length      uint32 // of the entries
}

// receipt tells a node a partition's new mark, and a member which of its entries are in the bucket.
type receipt struct {
	Partition      ring.Partition
	Mark           mark
	Recording, End uint64
	Whole          bool
	// Changed makes idle nodes upload their watermarks too, so that the bucket shows a time after the change.
	Changed bool
}

// recording names one uninterrupted journal of a partition.
type recording struct {
	Partition ring.Partition
	ID        uint64
}

// encode appends a fixed-size value or a slice of them.
func encode(dst []byte, v any) []byte {
	dst, err := binary.Append(dst, binary.LittleEndian, v)
	if err != nil {
		panic(err)
	}
	return dst
}

func decodeAll[T any](body []byte) (all []T, ok bool) {
	size := binary.Size(new(T))
	all = make([]T, len(body)/size)
	_, err := binary.Decode(body, binary.LittleEndian, all)
	return all, err == nil && len(body)%size == 0
}

func nextPage(body []byte) (head pageHead, entries, rest []byte, ok bool) {
	n, err := binary.Decode(body, binary.LittleEndian, &head)
	if err != nil || uint64(head.Length) > uint64(len(body)-n) {
		return head, nil, nil, false
	}
	return head, body[n:][:head.Length], body[n+int(head.Length):], true
}

// peer returns the sender of Changes requests for a node, which may be this one.
func (l *Log) peer(id ring.NodeID) replicas.Sender {
	return replicas.Route(l.o.Self, l.Serve, l.o.Peers)(id)
}

// sendReceipts sends receipts to a node without waiting for the reply. location is nil unless they are verified.
func (l *Log) sendReceipts(to ring.NodeID, receipts []receipt, location []byte) {
	items := encode([]byte{opConfirm}, receipts)
	q := message.Request{Kind: message.Changes, Items: items, Timeout: l.o.Timeout}
	field.SetVerifiedBucket(&q, location)
	replicas.Tell(l.peer(to), q)
}
