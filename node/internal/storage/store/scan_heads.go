package store

import (
	"kai/node/internal/base/ring"
	"kai/node/record"
)

// ScanHeads is Scan for callers that need no values. head is the record's encoding without its last omitted bytes,
// all of which belong to the value. It has been verified, and suits record.View, record.Dead and the Peek functions,
// but not record.Check or record.Decode. If record.Holds(key, head) is not zero, the record holds omitted bytes more.
// Damage to the omitted bytes goes unnoticed.
func (s *Store) ScanHeads(p ring.Partition, after []byte, fn func(key, head []byte, omitted int) error) error {
	return s.scan(p, after, func(key, head []byte, rest *pointer) error {
		if rest == nil {
			return fn(key, head, 0)
		}
		return fn(key, head, int(rest.length)-len(head))
	})
}

// ScanWhere is Scan of the records that want selects by key and head (see ScanHeads); nil selects all. The large values
// of other records are not read.
func (s *Store) ScanWhere(
	p ring.Partition, after []byte, want func(key, head []byte) bool, fn func(key, enc []byte) error,
) error {
	defer s.blobs.pin().Add(-1)
	var tableKey, enc []byte
	return s.scan(p, after, func(key, head []byte, rest *pointer) (err error) {
		if want != nil && !want(key, head) {
			return nil
		}
		if rest == nil {
			return fn(key, head)
		}
		tableKey = appendTableKey(tableKey[:0], p, key)
		s.blobs.readAround(tableKey, *rest)
		if enc, err = s.blobs.read(enc[:0], tableKey, *rest); err == nil {
			err = record.Check(key, enc)
		}
		if err != nil {
			return s.scanFailed(p, key, err, true)
		}
		return fn(key, enc)
	})
}
