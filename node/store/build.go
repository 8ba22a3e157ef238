package store

import (
	"bytes"
	"errors"
	"fmt"
	"sync"

	"kai/node/internal/storage/badgertable"
	"kai/node/ring"
)

// A node that begins with a snapshot has many records to store and nobody who asks for them meanwhile. Through the log, memtables and compactions each would be
// written four times. Instead they are written once, in the order of keys, into tables of a database beside the one in use, which then takes its place.

// Build is a table being built. Its user calls Finish or Discard in the end.
type Build struct {
	s            *Store
	table        *badgertable.Build
	blobs        bool // large records go to blob files
	*streamBlobs      // a pointer, so that Build stays comparable
}

type streamBlobs struct {
	mu      sync.Mutex
	writers []*blobWriter // one for each stream, until the table has their files
	scratch []*Scratch    // closed by Discard, unless their users have
}

// Build begins to build a table. It is nil if that cannot be done: there are records already, or the table is of another kind. Until Finish has returned nobody else
// may put or get records; named values may be.
func (s *Store) Build() (*Build, error) {
	if s.underlying == nil || s.holdsRecords() {
		return nil, nil
	}
	table, err := s.underlying.Build()
	if err != nil {
		return nil, fmt.Errorf("store: build table: %w", err)
	}
	return &Build{s: s, table: table, blobs: s.blobsAllowed(), streamBlobs: new(streamBlobs)}, nil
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
		return true // or an error: then all goes the long way, which tells it
	}
	s.liveMu.Lock()
	defer s.liveMu.Unlock()
	found := false
	for _, c := range s.live {
		c.each(0, func(e entry, _ ref) { found = found || e.kind.ofRecord() })
	}
	return found
}

// Stream is a part of what is built: records in the order of partitions and keys. Those of different streams must not interleave. It is for one goroutine.
type Stream struct {
	b     *Build
	rows  *badgertable.Stream
	last  []byte // key in the table
	blobs *blobWriter
}

// Stream returns the stream of a number.
func (b *Build) Stream(id int) *Stream {
	w := &blobWriter{blobs: b.s.blobs}
	b.mu.Lock()
	b.writers = append(b.writers, w)
	b.mu.Unlock()
	return &Stream{b: b, rows: b.table.Stream(id), blobs: w}
}

// Fits reports whether a record of n bytes can be built; larger ones are put once the build is finished.
func (b *Build) Fits(n int) bool { return b.blobs || n <= b.table.MaxValue() }

// Put adds a record, which is valid and fits. It may wait for the disk. It keeps no slice.
func (s *Stream) Put(p ring.Partition, key, enc []byte) error {
	k := appendTableKey(make([]byte, 0, recordPrefixLen+len(key)), p, key)
	if bytes.Compare(k, s.last) <= 0 {
		return errOrder // Badger would end the process
	}
	s.last = k
	if s.b.blobs && s.b.s.blobs.takes(Row{Key: k, Value: enc}) {
		if s.b.s.noSpace.Load() {
			return ErrFull
		}
		var err error
		if enc, err = s.blobs.append(k, enc); err != nil {
			return fmt.Errorf("store: build table: %w", err)
		}
	}
	if !s.rows.Add(k, enc) {
		return nil
	}
	return s.write()
}

// Close ends the stream. Whoever has failed need not.
func (s *Stream) Close() error {
	s.rows.End()
	return errors.Join(s.write(), s.rows.Release(), s.blobs.finish())
}

func (s *Stream) write() error {
	if s.b.s.noSpace.Load() {
		return ErrFull // a table that does not fit on the disk would end the process: see checkSpace
	}
	fds := s.b.s.opts.fds
	if err := fds.retry(fds.check); err != nil { // so would a table file that cannot be created
		return fmt.Errorf("store: build table: %w", err)
	}
	if err := s.rows.Write(); err != nil {
		return fmt.Errorf("store: build table: %w", err)
	}
	return nil
}

// Discard gives up what was built.
func (b *Build) Discard() {
	for _, f := range b.scratch {
		_ = f.Close()
	}
	b.table.Discard()
	for _, w := range b.writers {
		_ = w.close()
		for _, g := range w.grown {
			_ = b.s.blobs.remove(g.file) // or the next start does
		}
	}
	b.writers = nil
}

// syncBlobs makes the streams' blob files durable, and prepares the store for pointers into them.
func (b *Build) syncBlobs() (grown []growth, err error) {
	for _, w := range b.writers {
		more, err := w.sync()
		if err != nil {
			return nil, err
		}
		grown, w.grown = append(grown, more...), more // for Discard
	}
	if len(grown) == 0 {
		return nil, nil
	}
	return grown, b.s.enableBlobs()
}

// Finish has what was built take the place of the table. It waits for the disk; all of it is durable then. All streams are closed. After an error the table is as it
// was, or, if the store has failed, one or the other.
func (b *Build) Finish() error {
	s := b.s
	if err := b.table.Finish(); err != nil {
		return fmt.Errorf("store: build table: %w", err)
	}
	grown, err := b.syncBlobs()
	if err != nil {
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
			rows = append(rows, Row{Key: append([]byte(nil), key...), Value: append([]byte(nil), value...)})
			return nil
		}); err != nil {
			return fmt.Errorf("store: build table: %w", err)
		}
	}
	b.writers = nil
	s.blobs.mu.Lock()
	for _, g := range grown {
		_, row := s.blobs.grow(g)
		rows = append(rows, row)
	}
	s.blobs.mu.Unlock()
	if err := s.underlying.Replace(b.table, rows); err != nil {
		return s.fail("replace the table", err)
	}
	for i := range s.shards {
		s.shards[i].forget()
	}
	return nil
}
