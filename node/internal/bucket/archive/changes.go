package archive

import (
	"context"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// changeReader is the signature of repair.Repairer.OwnChanges and repair.Merger.Changes.
type changeReader = func(ctx context.Context, p ring.Partition, since []message.Question,
	yield func(c message.Change, enc []byte) error, pause func() error) (unknown []int, err error)

// Changes implements backup.Source.
func (s Source) Changes(ctx context.Context, p int, since []backup.LeafSum, yield func(backup.Change) error,
	pause func() error) (unknown []int, err error) {
	return readChanges(ctx, s.Replica.OwnChanges, p, since, yield, pause)
}

// Changes implements backup.Source.
func (s mergedSource) Changes(ctx context.Context, p int, since []backup.LeafSum, yield func(backup.Change) error,
	pause func() error) (unknown []int, err error) {
	return readChanges(ctx, s.merger.Changes, p, since, yield, pause)
}

func readChanges(ctx context.Context, read changeReader, p int, since []backup.LeafSum,
	yield func(backup.Change) error, pause func() error) (unknown []int, err error) {
	questions := make([]message.Question, len(since))
	for i, s := range since {
		questions[i] = message.Question{Leaf: s.Leaf, Sums: []uint64{s.Sum}}
	}
	return read(ctx, ring.Partition(p), questions, func(c message.Change, enc []byte) error {
		hash := ring.Hash(c.Key)
		change := backup.Change{Record: backup.Record{Key: c.Key, Leaf: message.Leaf(hash)}, Removed: enc == nil}
		overhead := tombstoneBytes
		if enc != nil {
			change.Value, change.Sum = enc, message.Term(hash, record.PeekBallot(enc))
			if holds := int(record.Holds(c.Key, enc)); holds > 0 {
				overhead = len(c.Key) + len(enc) - holds
			}
		}
		if c.Term != 0 {
			size := max(int(c.Holds), len(c.Key)) + overhead // the old header is assumed to be like the new one
			change.Previous = backup.Previous{Exists: true, User: c.Holds > 0, Sum: c.Term, Size: size}
		}
		return yield(change)
	}, pause)
}

var tombstoneBytes = (&record.Record{Kind: record.Tombstone}).Size()

// Changes implements backup.Source. If the earlier state held flushed values, or is of another era, no replica
// has had its sum, and the leaf is scanned.
func (s flushedSource) Changes(ctx context.Context, p int, since []backup.LeafSum, yield func(backup.Change) error,
	pause func() error) (unknown []int, err error) {
	era := s.eras.Era()
	factor, unscaled := sumFactor(era), make([]backup.LeafSum, len(since))
	for i, l := range since {
		unscaled[i] = backup.LeafSum{Leaf: l.Leaf, Sum: l.Sum * inverse(factor)}
	}
	return s.source.Changes(ctx, p, unscaled, func(c backup.Change) error {
		if !c.Removed && record.Flushed(c.Key, c.Value, era) {
			c.Value, c.Sum, c.Removed = nil, 0, true
		}
		c.Sum, c.Previous.Sum = c.Sum*factor, c.Previous.Sum*factor
		return yield(c)
	}, pause)
}

// inverse returns the multiplicative inverse of an odd number modulo 2^64. Each Newton step doubles the correct bits.
func inverse(odd uint64) uint64 {
	x := odd // correct in three bits
	for range 5 {
		x *= 2 - odd*x
	}
	return x
}
