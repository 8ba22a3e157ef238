package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/record"
)

// Touch is Put of a record that has the same value as the last one that was put for key. A large value is not written
// again: see "Touches" in DESIGN.md.
func (s *Store) Touch(p ring.Partition, hash uint64, key, enc []byte, done interface{ Committed(error) }) {
	omitted := len(enc) - record.HeadLen(enc)
	mayBeInBase := omitted < s.opts.baseRecordBytes() && !s.bases.IsCurrent(p, nil) // replay does not read base files
	if omitted < s.opts.BlobBytes || mayBeInBase || len(key) > record.MaxInternalKey ||
		len(enc) > s.opts.MaxRecordBytes {
		s.Put(p, hash, key, enc, done)
		return
	}
	s.stage(entry{kind: kindRecord, omitted: uint32(omitted), p: p, hash: hash, key: key, value: enc}, done)
}

// The value of a kindTouch entry is a record's head, and this trailer. The second field means nothing on the disk.
//
//	0 length of the record's value (4)   4 distance from the whole record to the end of its chunk (4)
const touchTrailerLen = 8

func splitTouch(logged []byte) (head []byte, omitted, distance int) {
	head, trailer := logged[:len(logged)-touchTrailerLen], logged[len(logged)-touchTrailerLen:]
	return head, int(binary.LittleEndian.Uint32(trailer)), int(binary.LittleEndian.Uint32(trailer[4:]))
}

// keepWhole copies the record of a touch to the end of c, which is never logged, and returns the entry for the log.
func (c *chunk) keepWhole(e *entry, room []byte) entry {
	c.kept += len(e.value)
	copy(c.buf[len(c.buf)-c.kept:], e.value)
	logged := append(room, e.value[:len(e.value)-int(e.omitted)]...)
	logged = binary.LittleEndian.AppendUint32(logged, e.omitted)
	logged = binary.LittleEndian.AppendUint32(logged, uint32(c.kept))
	return entry{kind: kindTouch, flags: e.flags, p: e.p, sum: e.sum, hash: e.hash, key: e.key, value: logged}
}

// findWhole is the inverse of keepWhole. buf ends where the entry's chunk does.
func (e *entry) findWhole(buf []byte) {
	head, omitted, distance := splitTouch(e.value)
	e.kind, e.omitted = kindRecord, uint32(omitted)
	e.value = slices.Clip(buf[len(buf)-distance:][:len(head)+omitted])
}

// addTouch joins a logged head to the value of the key's previous record.
//
// That value is another one, or is missing, if the log has a later record of the key, which then replaces the result.
// Otherwise only damage can cause that, and the head's checksum reports it to whoever reads the record.
func (r *replay) addTouch(e *entry) error {
	key := e.tableKey(nil)
	previous, gathered := r.rows[string(key)]
	if !gathered {
		var err error
		previous.Value, _, err = r.s.blobs.get(nil, key, anySize)
		if err != nil && !errors.Is(err, record.ErrCorrupt) {
			return fmt.Errorf("store: replay the log: %w", err)
		}
	}
	head, omitted, _ := splitTouch(e.value)
	e.kind, e.value = kindRecord, head
	if at := len(previous.Value) - omitted; at >= 0 {
		e.value = slices.Concat(head, previous.Value[at:])
	}
	return r.add(e)
}

// share replaces r's record by a pointer to the value of old, and reports whether that is the same. It uses *buf.
func (b *blobs) share(buf *[]byte, r *Row, old pointer) bool {
	if !b.takes(*r) {
		return false
	}
	var before, after record.Record
	record.View(old.head, &before)
	record.View(r.Value, &after)
	// A touch keeps the token, so other writes are spared the read.
	if before.CAS != after.CAS || int(old.length)-len(old.head) != len(after.Value) {
		return false
	}
	// Comparing the bytes also replaces a value that has been damaged.
	var err error
	*buf, err = b.read((*buf)[:0], r.Key, old)
	if err != nil || !bytes.HasSuffix(*buf, after.Value) {
		return false
	}
	old.head, old.length, old.shared = r.Value[:len(r.Value)-len(after.Value)], uint32(len(r.Value)), true
	r.Value = old.encode(r.Key)
	b.mu.Lock()
	defer b.mu.Unlock()
	if f := b.files[old.file]; f != nil {
		f.expiries.note(old.head, old.length)
	}
	return true
}
