package store

import (
	"bytes"
	"encoding/binary"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/record"
)

// A touch is a record that keeps the value of its key's previous one. The log and the overlay hold only its head. This
// file brings touches to the log, touch_apply.go brings them to the table, and touch_read.go finds their values. See
// "Touches" in DESIGN.md.

// TakesTouch reports whether Touch may be called for a value of that length in p.
func (s *Store) TakesTouch(p ring.Partition, omitted int) bool {
	mayBeInBase := omitted < s.opts.baseRecordBytes() && !s.bases.IsCurrent(p, nil) // replay does not read base files
	return omitted >= s.opts.BlobBytes && !mayBeInBase
}

// Touch is Put of a record that consists of head and the value of the last record that was put for key. That value has
// omitted bytes, and is neither read nor written.
func (s *Store) Touch(
	p ring.Partition, hash uint64, key, head []byte, omitted int, done interface{ Committed(error) },
) {
	if len(key) > record.MaxInternalKey || len(head) > record.Overhead {
		done.Committed(ErrTooLarge)
		return
	}
	e := entry{kind: kindRecord, omitted: uint32(omitted), p: p, hash: hash, key: key, value: head}
	// The overlay counts what the touch may bring to the table, so that it bounds the applier's batches.
	if e.reserved = uint32(min(omitted, s.opts.baseRecordBytes())); s.mayBeOversized(&e, omitted) {
		e.reserved = uint32(omitted)
	}
	s.stage(e, done)
}

// mayBeOversized reports whether a key's value may lie in the table although it belongs in a blob file. Earlier
// releases have left such values. A touch moves them, and so costs as much as a Put.
func (s *Store) mayBeOversized(want *entry, length int) bool {
	if length <= s.opts.baseRecordBytes() {
		return false
	}
	sh := s.shard(want.hash)
	sh.mu.Lock()
	_, r := sh.newest(s.window, want)
	sh.mu.Unlock()
	var room [maxHeadEntry]byte
	return r == noRef && !isPointer(s.blobs.heads.peek(room[:0], want))
}

// The value of a kindTouch entry is a record's head, and this trailer:
//
//	0 length of the record's value (4)   4 unused (4)
const touchTrailerLen = 8

func splitTouch(logged []byte) (head []byte, omitted int) {
	at := len(logged) - touchTrailerLen
	return logged[:at:at], int(binary.LittleEndian.Uint32(logged[at:]))
}

// logged returns the kindTouch entry for a touch. Its value is appended to room.
func (e *entry) logged(room []byte) entry {
	logged := *e
	logged.kind, logged.value = kindTouch, binary.LittleEndian.AppendUint64(append(room, e.value...), uint64(e.omitted))
	return logged
}

// fromLog is the inverse of logged, and leaves other entries as they are.
func (e *entry) fromLog() {
	if e.kind == kindTouch {
		head, omitted := splitTouch(e.value)
		e.kind, e.value, e.omitted = kindRecord, head, uint32(omitted)
	}
}

// touchTag takes the place of a record's format byte in the Row of a touch, and is followed by what the log has. Such a
// row never reaches the table.
const touchTag = 0xb4

// rowValue returns the value of the entry's Row.
func (e *entry) rowValue() []byte {
	if e.omitted == 0 {
		return e.value
	}
	return e.logged(append(make([]byte, 0, 1+len(e.value)+touchTrailerLen), touchTag)).value
}

// isTouch is only for the rows of records: a named value may begin with any byte.
func isTouch(row []byte) bool { return len(row) > touchTrailerLen && row[0] == touchTag }

// withValueOf returns the record of a touch's row, given the previous record of its key.
//
// A replay may find another value there, or none, if the log has a later record of the key, which then replaces the
// result. Otherwise only damage can cause that, and the head's checksum reports it to whoever reads the record.
func withValueOf(touch, previous []byte) []byte {
	head, omitted := splitTouch(touch[1:])
	if at := record.HeadLen(previous); len(previous)-at == omitted {
		return slices.Concat(head, previous[at:])
	}
	return head
}

// touched returns the pointer of a touch's row whose previous record is at old, and whether it fits that value.
func touched(key, touch []byte, old pointer) (p pointer, fits bool) {
	head, omitted := splitTouch(touch[1:])
	fits = int(old.length)-len(old.head) == omitted && record.KeepsValue(key[recordPrefixLen:], head, old.head, omitted)
	old.head, old.length, old.shared = head, uint32(len(head)+omitted), true
	return old, fits
}

// joinEarlier gives a touch the value of an earlier row of its key, unless that is a touch too.
func joinEarlier(newest *Row, earlier Row) {
	if isTouch(newest.Value) && !isTouch(earlier.Value) {
		newest.Value = withValueOf(newest.Value, earlier.Value)
	}
}

// rowOf returns the row of a replayed entry. A touch takes the value of a record that is not yet in the table.
func (r *replay) rowOf(e *entry) Row {
	row := e.row()
	row.Value = bytes.Clone(row.Value)
	if previous, gathered := r.rows[string(row.Key)]; gathered && e.omitted > 0 {
		joinEarlier(&row, previous)
	}
	return row
}
