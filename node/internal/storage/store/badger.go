package store

import (
	"errors"
	"fmt"
	"time"

	"kai/node/internal/base/limits"
	"kai/node/internal/storage/badgertable"
	"kai/node/record"
)

// MinTableMemoryBytes is the least Options.TableMemoryBytes that has an effect.
const MinTableMemoryBytes = badgertable.MinTableMemoryBytes

// BadgerTable is a Table in Badger.
type BadgerTable struct{ table *badgertable.Table }

// OpenBadger opens or creates a table in o.Dir: in table, or where one was built by an earlier release.
func OpenBadger(o Options) (*BadgerTable, error) {
	table, err := badgertable.Open(*o.forTable())
	switch {
	case err == nil:
		return &BadgerTable{table}, nil
	case errors.Is(err, badgertable.ErrDirectory):
		return nil, err
	case limits.OutOfFiles(err):
		return nil, fmt.Errorf("store: open table: %w", err)
	case errors.Is(err, ErrTableDamaged):
		return nil, fmt.Errorf("store: open table: %w. %s", err, whatToDo)
	}
	return nil, fmt.Errorf("store: open table: %w. Unless space, permissions or memory are the cause, "+
		"the table is damaged. %s", err, whatToDo)
}

func (o *Options) forTable() *badgertable.Options {
	return &badgertable.Options{
		Dir: o.Dir, Logger: o.Logger, TableMemoryBytes: o.TableMemoryBytes, MemTableBytes: o.MemTableBytes,
		MemTables: o.MemTables, BlockCacheBytes: o.BlockCacheBytes,
		CheckDescriptors: o.fds.check, Patient: o.fds.patient, OnlyCopy: o.Alone,
	}
}

// compactionBytes is the most that a compaction of level 0 writes before it frees anything.
func (o *Options) compactionBytes() int64 { return o.forTable().CompactionBytes() }

// watchTable fails the store when the table can no longer be compacted. Damage that could not be set aside counts as if
// the daily check had found it.
func (s *Store) watchTable(stop <-chan struct{}) {
	if s.badger == nil {
		return
	}
	select {
	case <-s.badger.Failed():
	case <-s.abort:
		return
	case <-stop:
		return
	}
	if err := s.badger.Failure(); errors.Is(err, record.ErrCorrupt) {
		s.failDamaged("compact the table", err)
	} else {
		_ = s.fail("compact the table", err)
	}
}

// Get implements Table.
func (t *BadgerTable) Get(dst, key []byte) (value []byte, found bool, err error) {
	value, found, err = t.table.Get(dst, key)
	// No repair takes care of the node's own rows, so their reader cannot leave the damage for later.
	if errors.Is(err, ErrTableDamaged) && key[0] != spaceRecord {
		if t.table.DiscardDamageAt(key) == nil {
			value, found, err = t.table.Get(dst, key)
		}
	}
	return value, found, busyIfShort(err)
}

// Apply implements Table.
func (t *BadgerTable) Apply(rows []Row) error { return t.table.Apply(rows) }

// Scan implements Table.
func (t *BadgerTable) Scan(from, to []byte, fn func(key, value []byte) error) error {
	return busyIfShort(t.table.Scan(from, to, fn))
}

// busyIfShort turns a lack of file descriptors into ErrBusy.
func busyIfShort(err error) error {
	if err != nil && limits.OutOfFiles(err) && !errors.Is(err, ErrBusy) {
		return fmt.Errorf("%w: %w; %s", ErrBusy, err, raiseFileLimit)
	}
	return err
}

// Close implements Table. If the disk refuses the final flush, it returns an error, and the directory stays locked
// until the process ends. The next start then recovers the rows from Badger's logs.
func (t *BadgerTable) Close() error { return t.table.Close() }

// Verify checks all table files, and calls pause after each with the time that it took. An error that wraps
// record.ErrCorrupt means that a file is damaged. Any other is pause's, or means that a file could not be checked.
func (t *BadgerTable) Verify(pause func(took time.Duration) error) error {
	return t.table.Verify(pause)
}

func (t *BadgerTable) garbage(rest func(bytes int64) bool) (garbage, size int64, err error) {
	return t.table.Garbage(rest)
}

func (t *BadgerTable) reclaim(p pass) error { return t.table.Reclaim(p) }
