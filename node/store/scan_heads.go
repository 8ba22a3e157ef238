package store

import "kai/node/ring"

// ScanHeads is Scan for callers that need no values. head is the record's encoding without its last omitted bytes,
// all of which belong to the value. It has been verified, and suits record.View, record.Dead and the Peek functions,
// but not record.Check or record.Decode. If record.Holds(key, head) is not zero, the record holds omitted bytes more.
// Damage to the omitted bytes goes unnoticed.
func (s *Store) ScanHeads(p ring.Partition, after []byte, fn func(key, head []byte, omitted int) error) error {
	return s.Scan(p, after, func(key, enc []byte) error { return fn(key, enc, 0) })
}

// ScanWhere is Scan of the records that want selects by key and head (see ScanHeads). The large values of other
// records are not read.
func (s *Store) ScanWhere(
	p ring.Partition, after []byte, want func(key, head []byte) bool, fn func(key, enc []byte) error,
) error {
	return s.Scan(p, after, func(key, enc []byte) error {
		if !want(key, enc) {
			return nil
		}
		return fn(key, enc)
	})
}
