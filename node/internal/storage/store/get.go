package store

import (
	"bytes"
	"errors"
	"fmt"

	"kai/node/internal/base/invariant"
	"kai/node/internal/base/ring"
	"kai/node/record"
)

// Get appends key's record, as last committed, to dst; found=false: never written. An error that
// wraps record.ErrCorrupt says that there is a record and it is damaged. It may read the disk.
func (s *Store) Get(dst []byte, p ring.Partition, hash uint64, key []byte) (enc []byte, found bool, err error) {
	want := entry{kind: kindRecord, p: p, hash: hash, key: key}
	return s.get(dst, &want, anySize)
}

// maxTorn bounds how often a torn read is tried again; each needs a write to the shard meanwhile.
const maxTorn = 16

// get appends the record's head if the error is tooLarge.
func (s *Store) get(dst []byte, want *entry, how reading) (enc []byte, found bool, err error) {
	var tableKey []byte
	for try := 0; ; try++ {
		enc, l := s.peek(dst, want)
		if l.known {
			return enc, l.found, nil
		}
		if how.limit != 0 && l.omitted > how.limit {
			return enc, false, tooLarge(l.omitted)
		}
		touch := bytes.Clone(enc[len(dst):])
		if tableKey == nil {
			tableKey = want.tableKey(make([]byte, 0, recordPrefixLen+len(want.key)))
		}
		if want.kind == kindRecord {
			enc, found, err = s.getBelow(dst, want.p, tableKey, how)
		} else {
			enc, found, err = s.blobs.get(dst, tableKey, how)
		}
		if _, skipped := errors.AsType[tooLarge](err); skipped {
			return enc, false, err
		}
		if err == nil && l.omitted > 0 {
			if !found && !s.isTouched(want) { // it has reached the table, and was purged or dropped there
				continue
			}
			enc, err = joinTouch(enc, len(dst), want.key, touch)
		}
		value := enc[len(dst):]
		_, inBlob := errors.AsType[blobError](err)
		if err == nil && found && want.kind == kindRecord {
			err = record.Check(want.key, value)
			inBlob = err != nil && s.blobs.holds(tableKey)
		}
		unchanged := s.keep(want, value, found, err == nil && !how.bulk, l)
		if err == nil {
			return enc, found, nil
		}
		// The table may be seen in the middle of writing a record that it keeps in pieces. Then the
		// overlay, looked at before, has the record by now.
		if unchanged || try == maxTorn || !errors.Is(err, record.ErrCorrupt) {
			s.counts.corrupt(err)
			s.noteFailedRead(want.p, want.key, err, inBlob)
			return dst, false, fmt.Errorf("store: get from partition %d: %w", want.p, err)
		}
	}
}

// keep puts what the table said of want's key into the cache, unless a write was made visible since
// the lookup l. It reports whether none was.
func (s *Store) keep(want *entry, value []byte, found, good bool, l lookup) bool {
	sh := s.shard(want.hash)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.seq != l.seq {
		return false
	}
	if invariant.Enabled && l.omitted == 0 {
		s.checkFill(sh, want)
	}
	if good && want.kind == kindRecord {
		e := *want
		if e.value = value; l.omitted > 0 {
			e.hash = besideTouch(e.hash)
		}
		sh.keep(&e, found, l.version)
	}
	return true
}
