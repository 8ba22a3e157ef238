package store

import (
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/record"
)

// This file has the reads that never wait for the disk.

// lookup is what the overlay and the record cache know of a key.
type lookup struct {
	found, known bool
	version      uint32
	seq          uint64
	// omitted, unless 0, is the length of the value of a touch that only the table has. Its head was appended.
	omitted int
}

// copyLocked is the longest value of the overlay that is copied under the shard's lock; a longer one
// is worth a reference to its chunk.
const copyLocked = 4 << 10

// peek appends what the overlay or the record cache has of want's key to dst.
func (s *Store) peek(dst []byte, want *entry) ([]byte, lookup) {
	sh, version := s.shard(want.hash), s.cacheVersions.of(want.p).Load()
	sh.mu.Lock()
	l := lookup{version: version, seq: sh.seq}
	at, ok := sh.index.get(want.hash)
	if ok && at&inOverlay == 0 {
		var value []byte
		if value, l.found, l.known = sh.cache.at(at, want, version); l.known {
			dst = append(dst, value...)
			sh.hits++
			sh.mu.Unlock()
			return dst, l
		}
	}
	var e entry
	r := sh.newestAt(&e, s.window, want, at, ok)
	l.known = r != noRef
	if l.known && e.omitted > 0 {
		dst = append(dst, e.value...)
		if e.value, r = sh.touchedValue(s.window, &e, want.hash, r, version); e.value == nil {
			l.known, l.omitted = false, int(e.omitted)
		}
	}
	if !l.known {
		sh.misses++
		sh.mu.Unlock()
		return dst, l
	}
	sh.hits++
	if l.found = e.kind != kindPurge; !l.found {
		e.value = nil // a marker
	}
	if len(e.value) <= copyLocked || r == noRef {
		dst = append(dst, e.value...)
		sh.mu.Unlock()
		return dst, l
	}
	c := s.window.slot(r.chunk()).Load().hold()
	sh.mu.Unlock()
	dst = append(dst, e.value...)
	c.release()
	return dst, l
}

// Peek is Get from memory only, which includes the page cache: known=false means that only Get can tell. It does not
// wait for the disk. A hit of the overlay or the record cache allocates nothing, if dst has room.
func (s *Store) Peek(dst []byte, p ring.Partition, hash uint64, key []byte) (enc []byte, found, known bool, err error) {
	want := entry{kind: kindRecord, p: p, hash: hash, key: key}
	enc, l := s.peek(dst, &want)
	if l.known {
		return enc, l.found, true, nil
	}
	if enc, found, known = s.peekTable(enc, len(dst), &want, l); !known {
		enc = enc[:len(dst)]
	}
	return enc, found, known, nil
}

// maxPeekedBytes bounds a record that Peek takes from the page cache. Its callers serve many clients in turn.
const maxPeekedBytes = 64 << 10

// peekTable continues Peek after the miss l, for which peek has appended enc[at:]. Any doubt is left to Get.
//
//go:noinline
func (s *Store) peekTable(enc []byte, at int, want *entry, l lookup) (_ []byte, found, known bool) {
	if !s.blobs.heads.inUse() {
		return enc, false, false
	}
	defer s.blobs.pin().Add(-1)
	var room [maxHeadEntry]byte
	cached, absent := s.peekRow(room[:0], want)
	if !isPointer(cached) {
		return enc, false, absent && l.omitted == 0
	}
	p := viewPointer(cached)
	f, size := s.blobs.file(p.file), int(p.length)-len(p.head)
	if f == nil || size > maxPeekedBytes || l.omitted > 0 && supersedes(p.head, enc[at:]) {
		return enc, false, false
	}
	if l.omitted == 0 {
		enc = append(enc, p.head...)
	}
	enc = slices.Grow(enc, size)[:len(enc)+size]
	end := int64(p.offset) + blobHeaderLen + recordPrefixLen + int64(len(want.key)) + int64(p.stored)
	if !f.handles.readCached(f, enc[len(enc)-size:], end-int64(size)) || record.Check(want.key, enc[at:]) != nil {
		return enc, false, false
	}
	s.keep(want, enc[at:], true, true, l)
	return enc, true, true
}

// peekRow appends what heads has of a key's row. Otherwise it reports whether the key is certainly absent below the
// overlay.
func (s *Store) peekRow(dst []byte, want *entry) (cached []byte, absent bool) {
	// Before the table, because the records of a base file may move there.
	onlyTable := s.bases.IsCurrent(want.p, nil)
	if cached = s.blobs.heads.peek(dst, want); len(cached) > 0 && cached[0] == absentTag {
		return nil, onlyTable
	}
	return cached, false
}

// PeekBallot is Peek of the record's ballot, zero if there is none, and of how much it holds: see record.Holds. It
// knows only what a Get would find in the overlay or the record cache.
func (s *Store) PeekBallot(p ring.Partition, hash uint64, key []byte) (b record.Ballot, holds uint32, known bool) {
	known = s.viewHead(&entry{kind: kindRecord, p: p, hash: hash, key: key}, false, func(enc []byte, omitted int) {
		b, holds = record.PeekBallot(enc), holdsWith(key, enc, omitted)
	})
	return b, holds, known
}

// PeekHead is PeekBallot that may also know a record whose value is not in memory.
func (s *Store) PeekHead(p ring.Partition, hash uint64, key []byte) (b record.Ballot, holds uint32, known bool) {
	want := entry{kind: kindRecord, p: p, hash: hash, key: key}
	known = s.viewHead(&want, true, func(enc []byte, omitted int) {
		b, holds = record.PeekBallot(enc), holdsWith(key, enc, omitted)
	})
	if known {
		return b, holds, true
	}
	var room [maxHeadEntry]byte
	cached, absent := s.peekRow(room[:0], &want)
	if len(cached) == 0 {
		return b, 0, absent
	}
	head, omitted := splitHeadEntry(cached)
	return record.PeekBallot(head), holdsWith(key, head, omitted), true
}

// CopyHead is GetHead for most keys that PeekHead knows. It omits a value either wholly or not at all.
func (s *Store) CopyHead(
	dst []byte, p ring.Partition, hash uint64, key []byte,
) (head []byte, omitted int, found, known bool) {
	want, head := entry{kind: kindRecord, p: p, hash: hash, key: key}, dst
	known = s.viewHead(&want, true, func(enc []byte, rest int) {
		if size := len(enc) - record.HeadLen(enc); size >= s.opts.BlobBytes {
			enc, rest = enc[:len(enc)-size], size
		}
		head, omitted, found = append(dst, enc...), rest, true
	})
	if !known {
		var room [maxHeadEntry]byte
		cached, absent := s.peekRow(room[:0], &want)
		if len(cached) == 0 {
			return dst, 0, false, absent
		}
		cached, omitted = splitHeadEntry(cached)
		head, found = append(dst, cached...), true
	}
	if s.mayBeOversized(&want, omitted) { // the caller must count that value against its memory
		return dst, 0, false, false
	}
	return head, omitted, found, true
}

func holdsWith(key, head []byte, omitted int) uint32 {
	if holds := record.Holds(key, head); holds > 0 {
		return holds + uint32(omitted)
	}
	return 0
}

// viewHead reports whether the overlay or the record cache knows a key, and calls view with its record or its head, if
// it has one. A touch whose value only the table has counts only if bare is set, and no damage has been found: repair
// must learn whether that value can be read.
func (s *Store) viewHead(want *entry, bare bool, view func(enc []byte, omitted int)) (known bool) {
	sh, version := s.shard(want.hash), s.cacheVersions.of(want.p).Load()
	sh.mu.Lock()
	defer sh.mu.Unlock()
	at, ok := sh.index.get(want.hash)
	if ok && at&inOverlay == 0 {
		if enc, found, known := sh.cache.at(at, want, version); known {
			if found {
				view(enc, 0)
			}
			return true
		}
	}
	var e entry
	r := sh.newestAt(&e, s.window, want, at, ok)
	if r == noRef || e.kind == kindPurge {
		return r != noRef
	}
	if e.omitted > 0 && (!bare || s.blobs.heads.distrusted()) {
		if value, _ := sh.touchedValue(s.window, &e, want.hash, r, version); value == nil {
			return false
		}
	}
	view(e.value, int(e.omitted))
	return true
}
