package store

import (
	"errors"
	"fmt"

	"kai/node/ring"
)

// anySize is the limit of a read that takes every value.
const anySize = 0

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
	enc, found, err = s.get(dst, &entry{kind: kindRecord, p: p, hash: hash, key: key}, limit)
	if size, ok := errors.AsType[tooLarge](err); ok {
		return dst, false, int(size), nil
	}
	return enc, found, 0, err
}
