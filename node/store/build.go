package store

import (
	"bytes"
	"errors"
	"fmt"

	"kai/node/internal/storage/badgertable"
	"kai/node/ring"
)

// buildBatch is how many bytes of a stream are written to the table at once.
const buildBatch = 1 << 20

// Build is a table being built. Its user calls Finish or Discard in the end.
//
// The records go to a second table, which Finish puts in the place of the one in use. The log cannot take them: it has
// no transactions, so a crash would leave some of the records.
type Build struct {
	s       *Store
	table   *badgertable.Build
	scratch *scratchFiles // a pointer, so that Build stays comparable
}

// Build begins to build a table. It returns nil if the store has records already, or if its table is of another kind.
// Until Finish has returned, nobody else may put or get records. Named values may still be used.
func (s *Store) Build() (*Build, error) {
	if s.underlying == nil || s.holdsRecords() {
		return nil, nil
	}
	table, err := s.underlying.Build()
	if err != nil {
		return nil, fmt.Errorf("store: build table: %w", err)
	}
	return &Build{s: s, table: table, scratch: new(scratchFiles)}, nil
}

var (
	errFound = errors.New("the table is not empty")
	errOrder = errors.New("store: cannot build a table from unsorted records")
)

func (s *Store) holdsRecords() bool {
	if len(s.bases.Partitions()) > 0 {
		return true
	}
	if s.table.Scan([]byte{spaceRecord}, []byte{spaceRecord + 1}, func(_, _ []byte) error { return errFound }) != nil {
		return true // also after an error, which the caller then meets with Put
	}
	s.liveMu.Lock()
	defer s.liveMu.Unlock()
	found := false
	for _, c := range s.live {
		c.each(0, func(e entry, _ ref) { found = found || e.kind.ofRecord() })
	}
	return found
}

// Stream is a part of what is built: records in the order of partitions and keys. Those of different streams must not
// interleave. It is for one goroutine.
type Stream struct {
	b     *Build
	last  []byte // key in the table
	rows  []Row  // not yet written
	bytes int    // of rows
}

// Stream returns the stream of a number.
func (b *Build) Stream(id int) *Stream { return &Stream{b: b} }

// Fits reports whether a record of n bytes can be built, which is true for every size.
func (b *Build) Fits(n int) bool { return true }

// Put adds a record, which is valid and fits. It may wait for the disk. It keeps no slice.
func (s *Stream) Put(p ring.Partition, key, enc []byte) error {
	k := appendTableKey(make([]byte, 0, recordPrefixLen+len(key)), p, key)
	if bytes.Compare(k, s.last) <= 0 {
		return errOrder
	}
	s.last = k
	s.rows = append(s.rows, Row{Key: k, Value: bytes.Clone(enc)})
	s.bytes += len(k) + len(enc)
	if s.bytes < buildBatch {
		return nil
	}
	return s.write()
}

// Close ends the stream. A caller that has failed need not call it.
func (s *Stream) Close() error { return s.write() }

func (s *Stream) write() error {
	if s.b.s.noSpace.Load() {
		return ErrFull // a table that does not fit on the disk would end the process: see checkSpace
	}
	if err := s.b.table.Apply(s.rows); err != nil {
		return fmt.Errorf("store: build table: %w", err)
	}
	s.rows, s.bytes = nil, 0
	return nil
}

// Discard gives up what was built.
func (b *Build) Discard() {
	for _, f := range b.scratch.files {
		_ = f.Close()
	}
	b.table.Discard()
}

// Finish has what was built take the place of the table, and returns when all of it is durable. All streams must be
// closed. After an error the table is as it was, or, if the store has failed, one or the other.
func (b *Build) Finish() error {
	s := b.s
	if err := b.table.Finish(); err != nil {
		return fmt.Errorf("store: build table: %w", err)
	}
	if err := s.distrustTallies(); err != nil {
		return fmt.Errorf("store: build table: %w", err)
	}
	s.applyMu.Lock()
	defer s.applyMu.Unlock()
	var rows []Row
	for _, space := range []byte{spaceBlob, spaceMeta, spaceState} {
		if err := s.table.Scan([]byte{space}, []byte{space + 1}, func(key, value []byte) error {
			rows = append(rows, Row{Key: bytes.Clone(key), Value: bytes.Clone(value)})
			return nil
		}); err != nil {
			return fmt.Errorf("store: build table: %w", err)
		}
	}
	if err := s.underlying.Replace(b.table, rows); err != nil {
		return s.fail("replace the table", err)
	}
	for i := range s.shards {
		s.shards[i].forget()
	}
	return nil
}
