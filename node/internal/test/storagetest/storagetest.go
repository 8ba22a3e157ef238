// Package storagetest builds a replica.Storage from the few methods that a test's disk implements. It does not import
// package replica, whose own tests use it.
package storagetest

import (
	"context"
	"errors"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/basefile"
	"kai/node/internal/storage/damage"
	"kai/node/record"
)

type completion = interface{ Committed(error) }

// Disk has the methods of replica.Storage from which the others are derived.
type Disk interface {
	Peek(dst []byte, p ring.Partition, hash uint64, key []byte) (enc []byte, found, known bool, err error)
	PeekBallot(p ring.Partition, hash uint64, key []byte) (b record.Ballot, holds uint32, known bool)
	Get(dst []byte, p ring.Partition, hash uint64, key []byte) (enc []byte, found bool, err error)
	Put(p ring.Partition, hash uint64, key, enc []byte, done completion)
	Purge(p ring.Partition, hash uint64, key []byte, done completion)
	Scan(p ring.Partition, after []byte, fn func(key, enc []byte) error) error
}

// Storage implements replica.Storage like a store that has only small values, no base files and no damage. Every read
// from the disk goes through Disk.Get or Disk.Scan, so a test can delay or fail all of them there.
type Storage struct{ Disk }

// On returns the Storage for d.
func On(d Disk) Storage { return Storage{d} }

func (s Storage) GetWithin(dst []byte, p ring.Partition, hash uint64, key []byte, _ int) ([]byte, bool, int, error) {
	enc, found, err := s.Get(dst, p, hash, key)
	return enc, found, 0, err
}

func (s Storage) GetHead(dst []byte, p ring.Partition, hash uint64, key []byte) ([]byte, int, bool, error) {
	enc, found, err := s.Get(dst, p, hash, key)
	return enc, 0, found, err
}

func (s Storage) GetInBulk(dst []byte, p ring.Partition, hash uint64, key []byte) ([]byte, bool, error) {
	return s.Get(dst, p, hash, key)
}

func (Storage) Preload(ring.Partition, uint64, []byte, int) int { return 0 }
func (Storage) WarmIndex(uint64)                                {}
func (Storage) WarmEntry(uint64)                                {}

func (Storage) TakesTouch(ring.Partition, int) bool { return false }

func (Storage) Touch(_ ring.Partition, _ uint64, _, _ []byte, _ int, done completion) {
	done.Committed(errors.ErrUnsupported)
}

func (s Storage) CopyHead(dst []byte, p ring.Partition, hash uint64, key []byte) ([]byte, int, bool, bool) {
	enc, found, known, err := s.Peek(dst, p, hash, key)
	return enc, 0, found, known && err == nil
}

func (s Storage) ScanHeads(p ring.Partition, after []byte, fn func(key, head []byte, omitted int) error) error {
	return s.Scan(p, after, func(key, enc []byte) error { return fn(key, enc, 0) })
}

func (s Storage) ScanWhere(
	p ring.Partition, after []byte, want func(key, head []byte) bool, fn func(key, enc []byte) error,
) error {
	return s.Scan(p, after, func(key, enc []byte) error {
		if want != nil && !want(key, enc) {
			return nil
		}
		return fn(key, enc)
	})
}

func (s Storage) ScanRemains(
	p ring.Partition, after []byte, want func(key, head []byte) bool, fn func(key, enc []byte) error,
) error {
	return s.ScanWhere(p, after, want, fn)
}

func (Storage) Receive(context.Context, ring.Partition, int) *basefile.Writer { return nil }
func (Storage) Attach(ring.Partition, *basefile.Set) error                    { return errors.ErrUnsupported }
func (Storage) AttachSummed(ring.Partition, *basefile.Set, uint64) error {
	return errors.ErrUnsupported
}
func (Storage) PrepareDrop(ring.Partition) bool                   { return true }
func (Storage) Drop(ring.Partition, []byte) ([]byte, bool, error) { return nil, false, nil }

func (Storage) WatchDamage(func(ring.Partition, damage.Kind)) {}
func (Storage) HasLost(ring.Partition) bool                   { return false }
func (Storage) DiscardDamage(ring.Partition) error            { return errors.ErrUnsupported }
func (Storage) AcceptContents(ring.Partition) error           { return errors.ErrUnsupported }

// NoRoom implements replica.Options.NoRoom for a disk that is never full.
func NoRoom(error) bool { return false }

// Reaches implements replica.Options.Reaches for a node whose links all work.
func Reaches(ring.NodeID) bool { return true }

// PeekHead implements replica.Storage. It knows no more than PeekBallot.
func (s Storage) PeekHead(p ring.Partition, hash uint64, key []byte) (record.Ballot, uint32, bool) {
	return s.PeekBallot(p, hash, key)
}
