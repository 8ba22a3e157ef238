package store

import (
	"errors"
	"fmt"

	"kai/node/internal/base/ring"
)

// reading says how a get treats a value in a blob file.
type reading struct {
	// limit is the size of the largest value that is read; 0 for any.
	limit int
	// bulk is for a caller that goes through many keys of a partition. It leaves the record cache to the clients.
	bulk bool
}

// anySize is the reading of a client that takes every value.
var anySize reading

// tooLarge is the size of a value that a read has left in its blob file.
type tooLarge int

func (n tooLarge) Error() string { return fmt.Sprintf("the value has %d bytes", int(n)) }

// Preload brings key's record into the cache, as Get does. A value of more than limit bytes is not read from its blob
// file: Preload then returns its size, and otherwise 0. Errors are left to the Get that follows.
func (s *Store) Preload(p ring.Partition, hash uint64, key []byte, limit int) (skipped int) {
	_, _, skipped, _ = s.GetWithin(nil, p, hash, key, limit)
	return skipped
}

// GetWithin is Get that does not read a value of more than limit bytes from its blob file. It then returns only the
// value's size, as skipped. A value that is in memory or in the table is returned whatever its size.
func (s *Store) GetWithin(
	dst []byte, p ring.Partition, hash uint64, key []byte, limit int,
) (enc []byte, found bool, skipped int, err error) {
	enc, found, err = s.get(dst, &entry{kind: kindRecord, p: p, hash: hash, key: key}, reading{limit: limit})
	if size, ok := errors.AsType[tooLarge](err); ok {
		return dst, false, int(size), nil
	}
	return enc, found, 0, err
}

// GetHead is ScanHeads for one key. It reads no blob file, and leaves the record cache as it is.
func (s *Store) GetHead(
	dst []byte, p ring.Partition, hash uint64, key []byte,
) (head []byte, omitted int, found bool, err error) {
	want := entry{kind: kindRecord, p: p, hash: hash, key: key}
	head, found, err = s.get(dst, &want, reading{limit: 1, bulk: true})
	if size, ok := errors.AsType[tooLarge](err); ok {
		return head, int(size), true, nil
	}
	return head, 0, found, err
}

// GetInBulk is Get for a caller that goes through many keys of a partition. It reads blob files as a scan does, and
// leaves the record cache as it is.
func (s *Store) GetInBulk(dst []byte, p ring.Partition, hash uint64, key []byte) (enc []byte, found bool, err error) {
	return s.get(dst, &entry{kind: kindRecord, p: p, hash: hash, key: key}, reading{bulk: true})
}
