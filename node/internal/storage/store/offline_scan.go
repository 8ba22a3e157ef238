package store

import (
	"bytes"
	"cmp"
	"errors"
	"path/filepath"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/badgertable"
	"kai/node/internal/storage/basefile"
	"kai/node/internal/storage/medium"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// OfflineScan iterates over the readable records of a partition in key order. It merges the log, the table and the base
// files, and reads a large value only on request.
type OfflineScan struct {
	o           *Offline
	p           ring.Partition
	logged      []loggedWrite // the rest, by key and then in the order of the log
	table, base *badgertable.Cursor
	baseFiles   *badgertable.Offline

	key, head []byte
	// writes has the log's entries of the current key. inTable and inBase say which cursors are at that key.
	writes          []loggedWrite
	inTable, inBase bool
	whole           bool   // head is the whole record
	blobFile        uint64 // that holds the value, or 0

	tableKey, buf []byte
	sum           uint64
	skipped       error
}

// loggedWrite is an entry of the log, with the place of its value.
type loggedWrite struct {
	key   []byte
	value logPlace
	kind  kind
}

// offlineHeadBytes is how much of a record a scan holds before Record is called.
const offlineHeadBytes = 8 << 10

// Scan starts a scan of p, and ends the previous one.
func (o *Offline) Scan(p ring.Partition) *OfflineScan {
	s := &OfflineScan{o: o, p: p, table: o.records}
	s.baseFiles, s.skipped = o.openBases(p)
	s.base = s.baseFiles.NewCursor()
	s.base.Seek(nil, nil)
	s.table.Seek(tableRange(p, nil))
	s.sortLog()
	s.Next()
	return s
}

func (s *OfflineScan) sortLog() {
	places := s.o.log.records[s.p]
	s.logged = make([]loggedWrite, 0, len(places))
	var buf [entryHeaderLen + record.MaxInternalKey]byte
	for _, at := range places {
		start, err := s.o.log.read(buf[:0], logPlace{at.segment, at.offset, min(at.length, uint32(len(buf)))})
		if err != nil {
			s.skipped = cmp.Or(s.skipped, err)
			continue
		}
		keyEnd := entryHeaderLen + uint32(start[25]) // see entry
		s.logged = append(s.logged, loggedWrite{
			key: bytes.Clone(start[entryHeaderLen:keyEnd]), kind: kind(start[24]),
			value: logPlace{at.segment, at.offset + keyEnd, at.length - keyEnd},
		})
	}
	slices.SortFunc(s.logged, func(a, b loggedWrite) int {
		return cmp.Or(bytes.Compare(a.key, b.key),
			cmp.Compare(a.value.segment, b.value.segment), cmp.Compare(a.value.offset, b.value.offset))
	})
}

// Key returns the current key, or nil at the end. It is valid until Next.
func (s *OfflineScan) Key() []byte { return s.key }

// Head returns the current record, at least up to its value. It is valid until Next.
func (s *OfflineScan) Head() []byte { return s.head }

// Next moves to the next record.
func (s *OfflineScan) Next() {
	for s.nextKey() {
		found, err := s.readHead()
		if err != nil {
			s.skipped = cmp.Or(s.skipped, err)
		} else if found {
			s.sum += message.Term(ring.Hash(s.key), record.PeekBallot(s.head))
			return
		}
	}
	s.o.noteFailure(s.baseFiles.Err())
}

// nextKey moves to the next key that any layer has, and reports whether there is one.
func (s *OfflineScan) nextKey() bool {
	if s.inTable {
		s.table.Next()
	}
	if s.inBase {
		s.base.Next()
	}
	var logKey, rowKey []byte
	if len(s.logged) > 0 {
		logKey = s.logged[0].key
	}
	if key := s.table.Key(); key != nil {
		rowKey = key[recordPrefixLen:]
	}
	s.key = nil
	for _, key := range [...][]byte{logKey, rowKey, s.base.Key()} {
		if key != nil && (s.key == nil || bytes.Compare(key, s.key) < 0) {
			s.key = key
		}
	}
	n := 0
	for n < len(s.logged) && bytes.Equal(s.logged[n].key, s.key) {
		n++
	}
	s.writes, s.logged = s.logged[:n], s.logged[n:]
	s.inTable, s.inBase = bytes.Equal(rowKey, s.key), bytes.Equal(s.base.Key(), s.key)
	s.tableKey = appendTableKey(s.tableKey[:0], s.p, s.key)
	return s.key != nil
}

// readHead finds the current key's record in the uppermost layer that has the key.
func (s *OfflineScan) readHead() (found bool, err error) {
	s.buf, s.whole, s.blobFile = s.buf[:0], false, 0
	if n := len(s.writes); n > 0 {
		last := s.writes[n-1]
		start := last.value
		start.length = min(start.length, offlineHeadBytes)
		s.buf, err = s.o.log.read(s.buf, start)
		if last.kind == kindTouch || start != last.value {
			s.head = s.buf[:record.HeadLen(s.buf)] // the entry's checksum has covered it
			return true, err
		}
	} else if s.inTable {
		s.buf, err = s.table.AppendValue(s.buf)
	}
	if err != nil {
		return false, err
	}
	if isPointer(s.buf) {
		p, err := parsePointer(s.tableKey, s.buf)
		s.head, s.blobFile = p.head, p.file
		return true, err
	}
	if hidden, marked := parseMarker(s.tableKey, s.buf); marked || len(s.buf) == 0 {
		if !s.inBase || marked && hidden == s.baseID() {
			return false, nil
		}
		if s.buf, err = s.base.AppendValue(s.buf[:0]); err != nil {
			return false, err
		}
	}
	err = record.Check(s.key, s.buf)
	s.whole = len(s.buf) <= offlineHeadBytes || !s.inTable
	if !s.whole { // a large value in the table: the scans of other directories must not each hold a copy
		s.buf = bytes.Clone(s.buf[:record.HeadLen(s.buf)])
	}
	s.head = s.buf
	return true, err
}

func (s *OfflineScan) baseID() uint64 {
	_, id, _ := basefile.ParseName(filepath.Base(s.base.File()))
	return id
}

// Record returns the whole current record, in the memory of buf. An error means that its value is damaged.
func (s *OfflineScan) Record(buf []byte) ([]byte, error) {
	if s.whole {
		return append(buf[:0], s.head...), nil
	}
	enc, err := s.storedRecord(buf[:0])
	if err != nil {
		s.o.noteFailure(err)
		return enc, err
	}
	enc = slices.Replace(enc, 0, record.HeadLen(enc), s.head...) // the heads differ after a touch
	return enc, record.Check(s.key, enc)
}

// storedRecord returns the current key's last record that was written with its value.
func (s *OfflineScan) storedRecord(buf []byte) ([]byte, error) {
	for _, w := range slices.Backward(s.writes) {
		if w.kind != kindTouch {
			return s.o.log.read(buf, w.value)
		}
	}
	if !s.inTable {
		return buf, errors.New("the value of a touched record is missing")
	}
	buf, err := s.table.AppendValue(buf)
	if err != nil || !isPointer(buf) {
		return buf, err
	}
	p, err := parsePointer(s.tableKey, bytes.Clone(buf))
	if err != nil {
		return buf, err
	}
	blobs := s.o.blobs
	if blobs.files[p.file] == nil {
		blobs.files[p.file] = &blobFile{id: p.file, handles: &blobs.handles}
	}
	blobs.readAround(s.tableKey, p)
	if buf, err = blobs.files[p.file].readChecked(buf, s.tableKey, p); errors.Is(err, record.ErrCorrupt) {
		medium.Forget(blobs.path(p.file), int64(p.offset), p.entrySize(s.tableKey))
		return blobs.files[p.file].readChecked(buf, s.tableKey, p)
	}
	return buf, err
}

// Doubt is for the end of the scan. It returns why the keys and heads may differ from those that were written, or nil.
func (s *OfflineScan) Doubt() error { return cmp.Or(s.damage(), s.o.runDoubt) }

// damage is Doubt without the writes that a crash may have cost.
func (s *OfflineScan) damage() error {
	skipped := cmp.Or(s.skipped, s.table.Damage(), s.base.Damage())
	return cmp.Or(s.o.judge(s.p, s.sum, skipped), s.o.namedDoubt)
}
