package store

import (
	"encoding/binary"
	"fmt"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/record"
)

// The value of a touch in the overlay is in one of three places: in an earlier entry of the overlay, its holder; in the
// cache, beside the touch; or in the table.

// besideTouch returns the hash under which the cache keeps a record with the value of a touch, because the touch takes
// the key's own place in the index. Both belong to one shard.
func besideTouch(hash uint64) uint64 { return hash ^ 1<<63 }

// linkTouch precedes setDirty for the touch e at r, and notes where its value is. The caller holds mu.
func (sh *shard) linkTouch(w window, e *entry, r ref) {
	previous, at := sh.newest(w, e)
	if at != noRef && previous.omitted > 0 {
		if holder, ok := sh.holders[at]; ok {
			sh.holders[r] = holder
		}
		return
	}
	// What lies beside an earlier touch of the key may have another value.
	beside := besideTouch(e.hash)
	other, taken := sh.index.get(beside)
	if taken && other&inOverlay == 0 {
		sh.index.drop(beside)
		taken = false
	}
	if at != noRef {
		sh.holders[r], sh.holders[at] = at, at
	} else if cached, ok := sh.index.get(e.hash); ok && cached&inOverlay == 0 && !taken {
		binary.LittleEndian.PutUint64(sh.cache.bytes(cached), beside)
		sh.index.drop(e.hash)
		sh.index.put(beside, cached)
	}
}

// touchedValue returns the value of the touch e at r, or nil if memory lacks it. holder is noRef unless it lies in the
// overlay. The caller holds mu.
func (sh *shard) touchedValue(w window, e *entry, hash uint64, r ref, version uint32) (value []byte, holder ref) {
	holder, linked := sh.holders[r]
	if linked && holder > sh.settled {
		value = w.valueAt(holder)
	} else if at, ok := sh.index.get(besideTouch(hash)); ok && at&inOverlay == 0 {
		value, _, _ = sh.cache.at(at, e, version)
		holder = noRef
	}
	if value = value[record.HeadLen(value):]; len(value) != int(e.omitted) {
		return nil, noRef
	}
	return value, holder
}

// isTouched reports whether the newest entry of a key in the overlay is a touch.
func (s *Store) isTouched(want *entry) bool {
	sh := s.shard(want.hash)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	e, _ := sh.newest(s.window, want)
	return e.omitted > 0
}

var errNoValue = fmt.Errorf("%w: the value of a touched record is missing", record.ErrCorrupt)

// supersedes reports whether a row of the table is a later state than a touch. The applier may have written it after
// the touch was found in the overlay.
func supersedes(row, head []byte) bool { return record.PeekBallot(head).Less(record.PeekBallot(row)) }

// joinTouch gives the head of a touch the value of below, the key's record in the table, which begins at enc[at].
func joinTouch(enc []byte, at int, key, head []byte) ([]byte, error) {
	below := enc[at:]
	switch {
	case len(below) == 0:
		return enc, errNoValue
	case supersedes(below, head) && record.Check(key, below) == nil:
		return enc, nil
	}
	return slices.Replace(enc, at, at+record.HeadLen(below), head...), nil
}

// touchedRow reports the touch with which the rest of the overlay begins, given the table's row of its key.
func (m *merge) touchedRow(tableKey, row []byte) (err error) {
	key, touch := m.fresh[0].Key, m.fresh[0].Value
	head, _ := splitTouch(touch[1:])
	m.fresh = m.fresh[1:]
	if err := m.hide(key); err != nil {
		return err
	}
	if _, marked := parseMarker(tableKey, row); marked {
		return m.lostTouch(key)
	}
	if !isPointer(row) {
		if m.joined, err = joinTouch(append(m.joined[:0], row...), 0, key, head); err == nil {
			err = record.Check(key, m.joined)
		}
		if err != nil {
			return m.s.scanFailed(m.p, key, err, false)
		}
		return m.report(key, m.joined, nil, nil)
	}
	if m.rest, err = parsePointer(tableKey, row); err != nil {
		return m.s.scanFailed(m.p, key, err, false)
	}
	if !supersedes(m.rest.head, head) {
		var fits bool
		if m.rest, fits = touched(tableKey, touch, m.rest); !fits {
			return m.s.scanFailed(m.p, key, errNoValue, false)
		}
	}
	return m.report(key, m.rest.head, &m.rest, nil)
}

// lostTouch handles a touch whose key the table lacks. That is damage, unless it was purged or dropped since.
func (m *merge) lostTouch(key []byte) error {
	if m.tableAhead || !m.s.isTouched(&entry{kind: kindRecord, p: m.p, hash: ring.Hash(key), key: key}) {
		return nil
	}
	return m.s.scanFailed(m.p, key, errNoValue, false)
}
