package store

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/medium"
)

// offlineLog is an index of the log's entries that the table lacks. Keys and records stay on the disk.
type offlineLog struct {
	segments []*os.File
	records  map[ring.Partition][]logPlace // in the order of the log
	named    map[string][]byte
}

// logPlace is where an entry lies. segment is an index of offlineLog.segments, and length excludes the padding.
type logPlace struct{ segment, offset, length uint32 }

// logWalk reads the log as replay does, but continues after damage.
type logWalk struct {
	o       *Offline
	applied position
	// durable is how far the log is known to have been synced. An invalid entry before that is damage. Any other is the
	// end of the log, or a write that a crash has torn and that was never acknowledged.
	durable position
	end     position // behind the last entry that counts
}

// readLog fills the index, and moves the tallies to the end of the log.
func (o *Offline) readLog(st state) error {
	o.log = offlineLog{records: map[ring.Partition][]logPlace{}, named: map[string][]byte{}}
	w := logWalk{o: o, applied: st.applied, durable: st.applied, end: st.applied}
	seqs := w.openSegments()
	w.readLogEnd(st)
	for i, seq := range slices.Backward(seqs) {
		if w.readMarks(seq, w.load(i)) {
			break
		}
	}
	next := st.applied.segment
	for i, seq := range seqs {
		if seq != next {
			o.noteUnbounded(fmt.Errorf("log segment %s is missing", segmentName(next)))
		}
		next = seq + 1
		buf := w.load(i)
		if err := checkHeader(buf, seq); err != nil {
			err = fmt.Errorf("log segment %s: %w", segmentName(seq), err)
			if hasLaterFormat(buf) {
				return fmt.Errorf("%w; use the build that wrote it", err)
			}
			o.noteUnbounded(err)
		}
		w.index(i, seq, buf)
	}
	if w.end.less(w.durable) || st.Logging && len(seqs) == 0 {
		o.noteUnbounded(fmt.Errorf("the log is damaged or missing from offset %d of %s on",
			w.end.offset, segmentName(w.end.segment)))
	}
	return nil
}

// openSegments opens the segments that the table does not have in full, and returns their numbers.
func (w *logWalk) openSegments() (seqs []uint64) {
	dir := filepath.Join(w.o.dir, "log")
	files, err := os.ReadDir(dir) // the order of their names is that of their numbers
	w.o.noteUnbounded(err)
	for _, f := range files {
		seq, ok := parseSegmentName(f.Name())
		if !ok || seq < w.applied.segment {
			continue
		}
		file, err := os.Open(filepath.Join(dir, f.Name()))
		if err != nil {
			w.o.noteFailure(err)
			w.o.runDoubt = err
			continue
		}
		w.o.log.segments, seqs = append(w.o.log.segments, file), append(seqs, seq)
	}
	return seqs
}

// load returns the content of a segment, with zeros for the sectors that the disk cannot read.
func (w *logWalk) load(segment int) []byte {
	r, err := medium.Read(w.o.log.segments[segment].Name(), 0, medium.Whole)
	if err != nil {
		w.o.noteFailure(err)
		w.o.runDoubt = err
		return nil
	}
	w.o.runDoubt = cmp.Or(r.Err(), w.o.runDoubt)
	return r.Bytes
}

func (w *logWalk) wasDurable(pos position) {
	if w.durable.less(pos) {
		w.durable = pos
	}
}

// readLogEnd takes the note of noteLogEnd into account.
func (w *logWalk) readLogEnd(st state) {
	noted, err := readLogEnd(w.o.dir, st.Run, medium.Read)
	w.o.noteFailure(err)
	w.wasDurable(noted)
}

// readMarks learns from a segment how far the log was durable, and reports whether it has any entry.
func (w *logWalk) readMarks(seq uint64, buf []byte) (written bool) {
	eachValidEntry(seq, buf, func(e *entry, _ uint32) bool {
		written = true
		w.wasDurable(position{segment: seq}) // a segment is durable before the next is written
		if e.kind == kindMark {
			w.wasDurable(positionOf(e.value))
		}
		return true
	})
	return written
}

// index adds the entries of a segment.
func (w *logWalk) index(segment int, seq uint64, buf []byte) {
	expected, closed := position{seq, segmentHeaderLen}, false
	if w.end.less(expected) && !w.durable.less(position{segment: seq}) {
		w.end = expected
	}
	damaged := func() {
		w.o.noteUnbounded(fmt.Errorf("log segment %s is damaged at offset %d", segmentName(seq), expected.offset))
	}
	eachValidEntry(seq, buf, func(e *entry, offset uint32) bool {
		if offset != expected.offset && w.applied.less(position{seq, offset}) {
			if !expected.less(w.durable) {
				return false
			}
			damaged()
		}
		expected.offset, closed = offset+uint32(e.size()), e.kind == kindEnd
		if w.applied.less(expected) {
			w.end = expected
			w.add(e, logPlace{uint32(segment), offset, uint32(entryHeaderLen + len(e.key) + len(e.value))})
		}
		return !closed
	})
	if !closed && seq < w.durable.segment {
		damaged()
	}
}

func (w *logWalk) add(e *entry, at logPlace) {
	switch log := &w.o.log; e.kind {
	case kindMeta:
		log.named[string(e.key)] = bytes.Clone(e.value)
	case kindRecord, kindPurge, kindTouch:
		log.records[e.p] = append(log.records[e.p], at)
	default:
		return
	}
	w.o.tallies.follow(e)
	w.o.confirmed[e.p] = true
}

func hasIntactHeader(buf []byte) bool {
	return len(buf) >= segmentHeaderLen && binary.LittleEndian.Uint32(buf[32:]) == crc32.Checksum(buf[:32], castagnoli)
}

// hasLaterFormat reports whether a segment was written by a later build.
func hasLaterFormat(buf []byte) bool {
	return hasIntactHeader(buf) && binary.LittleEndian.Uint32(buf[8:]) > segmentFormat
}

// eachValidEntry calls fn with the entries of a segment and their offsets, until it returns false. An entry is valid
// only in its own place, so the search can continue after an invalid one.
func eachValidEntry(seq uint64, buf []byte, fn func(e *entry, offset uint32) bool) {
	if len(buf) < segmentHeaderLen {
		return
	}
	seed := offlineSeed(seq, buf)
	for at := segmentHeaderLen; at+entryHeaderLen <= len(buf); at += 8 {
		if binary.LittleEndian.Uint32(buf[at+8:]) != uint32(at) {
			continue
		}
		if e, size, ok := parseEntry(buf[at:], seed, uint32(at)); ok {
			if !fn(&e, uint32(at)) {
				return
			}
			at += size - 8
		}
	}
}

// read appends the bytes at a place to dst.
func (l *offlineLog) read(dst []byte, at logPlace) ([]byte, error) {
	all := slices.Grow(dst, int(at.length))[:len(dst)+int(at.length)]
	file := l.segments[at.segment]
	_, err := file.ReadAt(all[len(dst):], int64(at.offset))
	if err != nil {
		err = medium.ReadAgain(file.Name(), all[len(dst):], int64(at.offset))
	}
	if err != nil {
		return dst, err
	}
	return all, nil
}
