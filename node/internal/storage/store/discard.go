package store

import (
	"errors"
	"fmt"

	"kai/node/internal/base/ring"
)

// DiscardDamage gives up the records of p that cannot be read, so that scans pass again. It returns when that is
// durable, and first waits until read errors are lasting. Older records that they hid may reappear, so the caller does
// not serve p, and repairs it next.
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
	if err := s.dissolveDamaged(p, true); err != nil {
		return err
	}
	s.amendAccount(p, func(a *account) { a.setAside = false })
	var corrupt [][]byte
	err := s.scanPast(p, nil, nil, func(_, _ []byte) error { return nil }, func(key []byte) {
		corrupt = append(corrupt, key)
	})
	if err == nil {
		corrupt, err = s.confirmCorrupt(p, corrupt)
	}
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
	if err := s.badger.GiveUpRetries(); err != nil {
		return err
	}
	err := s.badger.DiscardDamage(tableRange(p, nil))
	if err == nil {
		err = s.badger.DiscardPieces()
	}
	if !errors.Is(err, ErrTableDamaged) {
		return err
	}
	if !s.opts.Alone() { // other nodes take over, whereas a single one keeps serving what it can
		s.failDamaged("repair the table", err)
	}
	return fmt.Errorf("%w. %s", err, whatToDo)
}
