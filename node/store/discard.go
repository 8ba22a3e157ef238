package store

import (
	"bytes"
	"errors"
	"fmt"

	"kai/node/internal/storage/basefile"
	"kai/node/record"
	"kai/node/ring"
)

// DiscardDamage gives up the records of p that cannot be read, so that scans pass again. It returns when that is
// durable. Older records that they hid may reappear, so the caller does not serve p, and repairs it next.
//
// Other partitions that share a damaged block of the table are reported as having lost records.
func (s *Store) DiscardDamage(p ring.Partition) error {
	if err := s.failed(); err != nil {
		return err
	}
	s.salvage.discarding.Lock()
	defer s.salvage.discarding.Unlock()
	if err := s.markLost(p); err != nil {
		return err
	}
	if err := s.discardBlocks(p); err != nil {
		return err
	}
	if err := s.discardBaseBlocks(p, func(*basefile.File, error) error { return nil }); err != nil {
		return err
	}
	s.amendAccount(p, func(a *account) { a.setAside = false })
	var corrupt [][]byte
	err := s.scanPast(p, nil, nil, func(_, _ []byte) error { return nil }, func(key []byte) {
		corrupt = append(corrupt, key)
	})
	for _, key := range corrupt {
		if err != nil {
			break
		}
		done := make(outcome, 1)
		s.Purge(p, ring.Hash(key), key, done)
		err = s.await(done)
	}
	return err
}

// markLost precedes the discarding of records of p, after which a scan that passes would prove nothing. It returns when
// the mark is durable.
func (s *Store) markLost(p ring.Partition) error {
	s.markDamaged(p, lost, errors.New("its unreadable records are given up"))
	return s.syncTally(p)
}

// discardBlocks empties the table's damaged blocks in the range of p.
func (s *Store) discardBlocks(p ring.Partition) error {
	if s.badger == nil {
		return nil
	}
	err := s.badger.DiscardDamage(tableRange(p, nil))
	if !errors.Is(err, ErrTableDamaged) {
		return err
	}
	if !s.opts.Alone() { // other nodes take over, whereas a single one keeps serving what it can
		s.failDamaged("repair the table", err)
	}
	return fmt.Errorf("%w. %s", err, whatToDo)
}

// discardBaseBlocks dissolves the damaged base files of p, without the blocks that cannot be read. It first passes
// each file and its damage to consent, and stops at an error of that.
func (s *Store) discardBaseBlocks(p ring.Partition, consent func(*basefile.File, error) error) error {
	for {
		files, err := s.bases.Acquire(p)
		if err != nil {
			return err
		}
		found, err := s.discardBaseFile(p, files, consent)
		if files.Release(); !found || err != nil {
			return err
		}
	}
}

// discardBaseFile dissolves the first of files that is damaged, and reports whether there was one.
func (s *Store) discardBaseFile(
	p ring.Partition, files *basefile.Set, consent func(*basefile.File, error) error,
) (bool, error) {
	for _, f := range files.Files() {
		if err := f.Verify(); err == nil {
			continue
		} else if !errors.Is(err, record.ErrCorrupt) {
			return false, err
		} else if err := consent(f, err); err != nil {
			return false, err
		}
		var rows []Row
		var size int64
		err := f.EachReadable(func(key, enc []byte) {
			rows = append(rows, Row{Key: appendTableKey(nil, p, key), Value: bytes.Clone(enc)})
			size += int64(len(enc))
		})
		if err != nil {
			return false, err
		}
		return true, dissolver{s: s}.replace(p, files, f, rows, size)
	}
	return false, nil
}
