package badgertable

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math"
	"os"
	"slices"
	"sort"

	"github.com/dgraph-io/badger/v4/y"
)

// memLog is the log of a memtable that was not flushed. After its header, each entry is:
//
//	flags 1 | user's flags 1 | lengths of key and value, and expiry, as varints | key | version 8 | value | CRC-32C 4
type memLog struct {
	file *os.File
	rows []memLogPlace // in the order of offlineRow.compare
	// incomplete is the version of the first transaction that lacks entries, or 0.
	incomplete uint64
}

type memLogPlace struct{ offset, length uint32 }

const (
	memLogHeaderLen = 20
	// badgerCommit is the flag of the entry that ends a transaction.
	badgerCommit = 1 << 7
)

// openMemLog indexes a log. It may return the part that it could read together with an error.
func openMemLog(name string, summaries byte) (*memLog, error) {
	file, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	data, err := os.ReadFile(name)
	log := &memLog{file: file}
	rows := log.transactions(data, summaries)
	slices.SortFunc(rows, func(a, b loggedRow) int {
		return cmp.Or(bytes.Compare(a.key, b.key), cmp.Compare(b.offset, a.offset))
	})
	log.rows = make([]memLogPlace, len(rows))
	for i, r := range rows {
		log.rows[i] = r.memLogPlace
	}
	return log, err
}

type loggedRow struct {
	memLogPlace
	key []byte
}

// transactions returns the rows of a log. After an invalid entry, it searches for the next valid one.
func (l *memLog) transactions(data []byte, summaries byte) (rows []loggedRow) {
	var (
		pending []loggedRow
		version uint64
		skipped bool
	)
	finish := func(complete bool) {
		if !complete {
			l.incomplete = cmp.Or(l.incomplete, version)
			pending = slices.DeleteFunc(pending, func(r loggedRow) bool { return r.key[0] == summaries })
		}
		rows, pending = append(rows, pending...), pending[:0]
	}
	for at, end := memLogHeaderLen, len(bytes.TrimRight(data, "\x00")); at < end; {
		row, length := parseMemLogEntry(data[at:])
		if length == 0 {
			at, skipped = at+1, true
			continue
		}
		if row.version != version && len(pending) > 0 {
			finish(false)
		}
		version = row.version
		if row.meta == badgerCommit {
			finish(!skipped)
			skipped = false
		} else {
			pending = append(pending, loggedRow{memLogPlace{uint32(at), uint32(length)}, row.key})
		}
		at += length
	}
	finish(len(pending) == 0)
	return rows
}

// parseMemLogEntry returns the entry at the start of b and its length, which is 0 if there is no valid one.
func parseMemLogEntry(b []byte) (row offlineRow, length int) {
	if len(b) < 2 || b[0] != badgerCommit && b[0]&^badgerDeleted != badgerInTransaction {
		return row, 0
	}
	var fields [3]int
	at := 2
	for i := range fields {
		value, n := binary.Uvarint(b[at:])
		if n <= 0 || value > uint64(len(b)) {
			return row, 0
		}
		fields[i], at = int(value), at+n
	}
	keyLen, valueLen, expiry := fields[0], fields[1], fields[2]
	end := at + keyLen + valueLen
	if keyLen <= 8 || expiry != 0 || end+4 > len(b) {
		return row, 0
	}
	if binary.BigEndian.Uint32(b[end:]) != crc32.Checksum(b[:end], castagnoli) {
		return row, 0
	}
	key := b[at : at+keyLen]
	return offlineRow{
		key: y.ParseKey(key), version: y.ParseTs(key), value: b[at+keyLen : end], meta: b[0], userMeta: b[1],
	}, end + 4
}

// memLogSource is the rowSource of a memLog.
type memLogSource struct {
	cursor  *Cursor
	log     *memLog
	nextRow int
	buf     []byte
	row     offlineRow
}

func (s *memLogSource) seek(key []byte) {
	s.nextRow = sort.Search(len(s.log.rows), func(i int) bool {
		return !s.read(i) || bytes.Compare(s.row.key, key) >= 0
	})
}

func (s *memLogSource) next() *offlineRow {
	for s.nextRow < len(s.log.rows) {
		s.nextRow++
		if s.read(s.nextRow - 1) {
			return &s.row
		}
	}
	return nil
}

// read reports whether row i is still readable.
func (s *memLogSource) read(i int) bool {
	at, name := s.log.rows[i], s.log.file.Name()
	s.buf = slices.Grow(s.buf[:0], int(at.length))[:at.length]
	n, _ := s.log.file.ReadAt(s.buf, int64(at.offset)) // a short entry is invalid
	s.row, n = parseMemLogEntry(s.buf[:n])
	s.row.file = name
	if n == 0 {
		s.cursor.skipped(fmt.Errorf("cannot read %s at offset %d", name, at.offset), math.MaxUint64)
	}
	return n > 0
}
