package replica

import (
	"context"
	"errors"

	"kai/node/internal/contract"
	"kai/node/internal/contract/damage"
	"kai/node/internal/storage/basefile"
	"kai/node/record"
	"kai/node/ring"
)

// This file completes what other programs pass through the released API. A member needs none of it.

// lacks names the abilities of a Storage for which there is no substitute. The replica refuses what needs them.
type lacks struct{ scans, purges, repairs bool }

// adapt fills in the functions that may be nil, and returns the storage with all methods of its contract.
func (o *Options) adapt() (contract.Storage, lacks) {
	if o.Clock == nil {
		o.Clock = o.Wall
	}
	if o.NoRoom == nil {
		o.NoRoom = func(error) bool { return false }
	}
	if o.Stored == nil {
		o.Stored = func(ring.Partition, []byte, record.Ballot) {}
	}
	if o.Attached == nil {
		o.Attached = func(ring.Partition) {}
	}
	if o.Reaches == nil {
		o.Reaches = func(ring.NodeID) bool { return true }
	}
	if complete, ok := o.Storage.(contract.Storage); ok {
		return complete, lacks{}
	}
	_, scans := o.Storage.(Scanner)
	_, purges := o.Storage.(Purger)
	checked, repairs := o.Storage.(contract.Damage)
	s := narrowStorage{o.Storage, noBases{}, checked}
	if bases, ok := o.Storage.(contract.Bases); ok && scans {
		s.Bases = bases
	}
	if !repairs {
		s.Damage = noDamage{s}
	}
	return s, lacks{!scans, !purges, !repairs}
}

// narrowStorage calls each further method that a Storage has, and substitutes the others.
type narrowStorage struct {
	Storage
	contract.Bases
	contract.Damage
}

func (s narrowStorage) GetWithin(
	dst []byte, p ring.Partition, hash uint64, key []byte, limit int,
) (enc []byte, found bool, skipped int, err error) {
	if own, ok := s.Storage.(interface {
		GetWithin([]byte, ring.Partition, uint64, []byte, int) ([]byte, bool, int, error)
	}); ok {
		return own.GetWithin(dst, p, hash, key, limit)
	}
	enc, found, err = s.Get(dst, p, hash, key)
	return enc, found, 0, err
}

func (s narrowStorage) GetHead(
	dst []byte, p ring.Partition, hash uint64, key []byte,
) (head []byte, omitted int, found bool, err error) {
	head, found, err = s.Get(dst, p, hash, key)
	return head, 0, found, err
}

func (s narrowStorage) GetInBulk(dst []byte, p ring.Partition, hash uint64, key []byte) ([]byte, bool, error) {
	return s.Get(dst, p, hash, key)
}

func (s narrowStorage) Preload(p ring.Partition, hash uint64, key []byte, limit int) (skipped int) {
	if own, ok := s.Storage.(interface {
		Preload(ring.Partition, uint64, []byte, int) int
	}); ok {
		return own.Preload(p, hash, key, limit)
	}
	return 0
}

type warmer interface {
	WarmIndex(hash uint64)
	WarmEntry(hash uint64)
}

func (s narrowStorage) WarmIndex(hash uint64) {
	if own, ok := s.Storage.(warmer); ok {
		own.WarmIndex(hash)
	}
}

func (s narrowStorage) WarmEntry(hash uint64) {
	if own, ok := s.Storage.(warmer); ok {
		own.WarmEntry(hash)
	}
}

func (s narrowStorage) Touch(p ring.Partition, hash uint64, key, enc []byte, done interface{ Committed(error) }) {
	if own, ok := s.Storage.(interface {
		Touch(ring.Partition, uint64, []byte, []byte, interface{ Committed(error) })
	}); ok {
		own.Touch(p, hash, key, enc, done)
		return
	}
	s.Put(p, hash, key, enc, done)
}

// Purge is not called if the storage lacks it.
func (s narrowStorage) Purge(p ring.Partition, hash uint64, key []byte, done interface{ Committed(error) }) {
	s.Storage.(Purger).Purge(p, hash, key, done)
}

func (s narrowStorage) Scan(p ring.Partition, after []byte, fn func(key, enc []byte) error) error {
	if own, ok := s.Storage.(Scanner); ok {
		return own.Scan(p, after, fn)
	}
	return errors.ErrUnsupported
}

func (s narrowStorage) ScanHeads(p ring.Partition, after []byte, fn func(key, head []byte, omitted int) error) error {
	if own, ok := s.Storage.(HeadScanner); ok {
		return own.ScanHeads(p, after, fn)
	}
	return s.Scan(p, after, func(key, enc []byte) error { return fn(key, enc, 0) })
}

func (s narrowStorage) ScanWhere(
	p ring.Partition, after []byte, want func(key, head []byte) bool, fn func(key, enc []byte) error,
) error {
	if own, ok := s.Storage.(interface {
		ScanWhere(ring.Partition, []byte, func(key, head []byte) bool, func(key, enc []byte) error) error
	}); ok && want != nil {
		return own.ScanWhere(p, after, want, fn)
	}
	return s.Scan(p, after, func(key, enc []byte) error {
		if want != nil && !want(key, enc) {
			return nil
		}
		return fn(key, enc)
	})
}

// noBases has the replica store and purge records one by one.
type noBases struct{}

func (noBases) Receive(context.Context, ring.Partition, int) *basefile.Writer { return nil }
func (noBases) Attach(ring.Partition, *basefile.Set) error                    { return errors.ErrUnsupported }
func (noBases) AttachSummed(ring.Partition, *basefile.Set, uint64) error {
	return errors.ErrUnsupported
}
func (noBases) PrepareDrop(ring.Partition) bool                   { return true }
func (noBases) Drop(ring.Partition, []byte) ([]byte, bool, error) { return nil, false, nil }

// noDamage stands in for a storage that does not notice lost records.
type noDamage struct{ scans contract.Scans }

func (noDamage) WatchDamage(func(ring.Partition, damage.Kind)) {}
func (noDamage) HasLost(ring.Partition) bool                   { return false }
func (noDamage) DiscardDamage(ring.Partition) error            { return errors.ErrUnsupported }
func (noDamage) AcceptContents(ring.Partition) error           { return errors.ErrUnsupported }

func (d noDamage) ScanRemains(
	p ring.Partition, after []byte, want func(key, head []byte) bool, fn func(key, enc []byte) error,
) error {
	return d.scans.ScanWhere(p, after, want, fn)
}

// adaptOrigin completes an Origin that fetches only by hash.
func adaptOrigin(origin Origin) keyedOrigin {
	if keyed, ok := origin.(keyedOrigin); ok {
		return keyed
	}
	return hashedOrigin{origin}
}

type hashedOrigin struct{ Origin }

func (o hashedOrigin) FetchKey(ctx context.Context, p ring.Partition, hash uint64, _ []byte) {
	o.Fetch(ctx, p, hash)
}
