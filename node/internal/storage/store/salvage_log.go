package store

import (
	"encoding/binary"

	"kai/node/internal/storage/badgertable"
	"kai/node/internal/storage/bitflip"
	"kai/node/internal/storage/medium"
	"kai/node/record"
)

// correctedBytes is how much of a damaged entry is searched for a flipped bit. It covers the header, and all of most
// entries that are no records.
const correctedBytes = 512

// maxFirstEntry is how much of a segment is read to see whether it has an entry.
const maxFirstEntry = 2 << 20

// passDamage gets a replay past the entry at off, which is invalid although the log was durable beyond it. It returns
// the offset at which to go on, or false if the damage may hide a promise of the node.
func (r *replay) passDamage(seq uint64, buf []byte, off int) (next int, ok bool) {
	validAt := func(off int) bool {
		_, _, ok := parseEntry(buf[off:], seedOf(buf), uint32(off))
		return ok
	}
	if bitflip.Search(buf[off:min(off+correctedBytes, len(buf))], func() bool { return validAt(off) }) {
		r.s.log.Warn(badgertable.BitCorrected, "file", segmentName(seq), "offset", off)
		return off, true
	}
	e, size, ok := damagedRecordAt(buf, off)
	if !ok || !validAt(off+size) {
		return 0, false
	}
	r.s.applied.follow(&e)
	r.lost, r.harmed[seq] = append(r.lost, e.p), true
	r.skipped = append(r.skipped, medium.Part{Name: segmentName(seq), From: int64(off), To: int64(off + size)})
	r.s.log.Error(recordsLost, "partition", e.p, "file", segmentName(seq), "offset", off)
	return off + size, true
}

// damagedRecordAt returns the entry at off, if it has a plausible header and a record that fails its own checksum.
func damagedRecordAt(buf []byte, off int) (e entry, size int, ok bool) {
	b := buf[off:]
	if len(b) < entryHeaderLen || binary.LittleEndian.Uint32(b[8:]) != uint32(off) || b[24] != byte(kindRecord) {
		return e, 0, false
	}
	if int(binary.LittleEndian.Uint32(b[4:])) > len(b)-2*entryHeaderLen-int(b[25]) {
		return e, 0, false
	}
	e, size = loggedAt(b)
	return e, size, record.Check(e.key, e.value) != nil
}

// continues reports whether the segment after seq has been written to, which proves that seq was durable to its end.
func (r *replay) continues(seq uint64) bool {
	file, err := r.s.disk.Open(segmentName(seq + 1))
	if err != nil {
		return false
	}
	defer func() { _ = file.Close() }() // it was only read
	buf := make([]byte, segmentHeaderLen+maxFirstEntry)
	n, _ := file.ReadAt(buf, 0) // the replay of that segment reports an error
	_, _, ok := parseEntry(buf[segmentHeaderLen:max(n, segmentHeaderLen)], seedOf(buf), segmentHeaderLen)
	return ok
}

// correctHeader undoes a flipped bit in the header of a segment.
func (r *replay) correctHeader(seq uint64, buf []byte) bool {
	intact := func() bool { return checkHeader(buf, seq) == nil }
	if !bitflip.Search(buf[:min(len(buf), segmentHeaderLen)], intact) {
		return false
	}
	r.s.log.Warn(badgertable.BitCorrected, "file", segmentName(seq), "offset", 0)
	return true
}

// markLost follows the last entry, because each entry replaces the flags of its partition.
func (r *replay) markLost() {
	for _, p := range r.lost {
		t := r.s.applied.get(p)
		t.flags |= lost
		r.s.applied.of[p] = t
	}
}
