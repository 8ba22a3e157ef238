package archive

import (
	"context"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/record"
)

// Eras tells which values flush_all has removed. *keyspace.Keyspace implements it.
type Eras interface {
	// LearnEra makes Era reflect every flush_all that was acknowledged before the call.
	LearnEra(ring.Partition) error
	Era() uint32
}

// WithoutFlushed returns a source that omits flushed values, so that no reader of a snapshot needs to know of eras.
// If eras is nil, it returns source.
//
// A flush changes no record, and so no sum. To keep a snapshot from inheriting flushed values from its parent, every
// sum is multiplied by an odd number that depends on the era. Sums still add up, and those of era 0 are unchanged.
func WithoutFlushed(source backup.Source, eras Eras) backup.Source {
	if eras == nil {
		return source
	}
	return flushedSource{source, eras}
}

type flushedSource struct {
	source backup.Source
	eras   Eras
}

func sumFactor(era uint32) uint64 { return 2*uint64(era) + 1 }

// Sums implements backup.Source.
func (s flushedSource) Sums(ctx context.Context, p int) ([]uint64, error) {
	sums, err := s.source.Sums(ctx, p)
	if err == nil {
		err = s.eras.LearnEra(ring.Partition(p))
	}
	if err != nil {
		return nil, err
	}
	scaled, factor := make([]uint64, len(sums)), sumFactor(s.eras.Era())
	for i, sum := range sums {
		scaled[i] = sum * factor
	}
	return scaled, nil
}

// Records implements backup.Source.
func (s flushedSource) Records(ctx context.Context, p int, leaves []int, yield func(backup.Record) error,
	pause func() error) error {
	era := s.eras.Era()
	return s.source.Records(ctx, p, leaves, func(r backup.Record) error {
		if record.Flushed(r.Key, r.Value, era) {
			return nil
		}
		r.Sum *= sumFactor(era)
		return yield(r)
	}, pause)
}
