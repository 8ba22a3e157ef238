package archive

import (
	"context"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// Replica reads the local replica. *repair.Repairer implements it.
type Replica interface {
	// Gather brings the replica up to date with every acknowledged write and returns its leaf sums.
	Gather(ctx context.Context, p ring.Partition, quorum ring.Quorum) ([]uint64, error)
	Own(ctx context.Context, p ring.Partition, leaves []int,
		yield func(hash uint64, key, enc []byte) error, pause func() error) error
	OwnChanges(ctx context.Context, p ring.Partition, since []message.Question,
		yield func(c message.Change, enc []byte) error, pause func() error) (unknown []int, err error)
}

// Source adapts a Replica to backup.Source.
type Source struct {
	Replica Replica
	Quorum  ring.Quorum
}

// Sums implements backup.Source.
func (s Source) Sums(ctx context.Context, p int) ([]uint64, error) {
	return s.Replica.Gather(ctx, ring.Partition(p), s.Quorum)
}

// Records implements backup.Source. It includes tombstones and the cluster's internal records.
func (s Source) Records(ctx context.Context, p int, leaves []int, yield func(backup.Record) error,
	pause func() error) error {
	return s.Replica.Own(ctx, ring.Partition(p), leaves, asRecords(yield), pause)
}

// Merger reads any partition from a read quorum without writing to a replica. *repair.Merger implements it.
type Merger interface {
	Sums(ctx context.Context, p ring.Partition) ([]uint64, error)
	Records(ctx context.Context, p ring.Partition, leaves []int,
		yield func(hash uint64, key, enc []byte) error, pause func() error) error
	Changes(ctx context.Context, p ring.Partition, since []message.Question,
		yield func(c message.Change, enc []byte) error, pause func() error) (unknown []int, err error)
}

type mergedSource struct{ merger Merger }

// Sums implements backup.Source.
func (s mergedSource) Sums(ctx context.Context, p int) ([]uint64, error) {
	return s.merger.Sums(ctx, ring.Partition(p))
}

// Records implements backup.Source.
func (s mergedSource) Records(ctx context.Context, p int, leaves []int, yield func(backup.Record) error,
	pause func() error) error {
	return s.merger.Records(ctx, ring.Partition(p), leaves, asRecords(yield), pause)
}

func asRecords(yield func(backup.Record) error) func(hash uint64, key, enc []byte) error {
	return func(hash uint64, key, enc []byte) error {
		sum := message.Term(hash, record.PeekBallot(enc))
		return yield(backup.Record{Key: key, Value: enc, Leaf: message.Leaf(hash), Sum: sum})
	}
}

// IsUserRecord reports whether a valid encoded record holds a client's value. Expired values count until they are
// purged, so that a snapshot's count does not depend on when it is read.
func IsUserRecord(key, enc []byte) bool { return record.Holds(key, enc) > 0 }
