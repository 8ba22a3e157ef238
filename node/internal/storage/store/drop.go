package store

import (
	"bytes"
	"errors"
	"slices"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/badgertable"
)

// dropAtOnce bounds the rows of one batch, for which the applier waits.
const dropAtOnce = 8192

// Drop durably forgets records of p without passing them through the log: its base files, and a batch of the table's
// rows behind the key after. It returns the last of those keys, or nil if there are none, and whether anything may have
// been forgotten. The caller writes nothing else to p meanwhile, and purges what a scan still finds in the end.
func (s *Store) Drop(p ring.Partition, after []byte) (last []byte, changed bool, err error) {
	last, changed, err = s.dropBatch(p, after)
	if !errors.Is(err, ErrTableDamaged) {
		return last, changed, err
	}
	// Nobody repairs a partition that has moved away, and its damage would keep it from returning.
	if err := s.discardBlocks(p); err != nil {
		return nil, changed, err
	}
	last, _, err = s.dropBatch(p, after)
	return last, true, err
}

// dropBatch is Drop for a table without damage.
func (s *Store) dropBatch(p ring.Partition, after []byte) (last []byte, changed bool, err error) {
	var bulk *bulkChange
	begin := func() (err error) {
		if bulk == nil {
			s.amendAccount(p, func(a *account) { a.staged.revise(0) }) // what it has lost no longer matters
			bulk, err = s.beginBulk(p, true)
		}
		return err
	}
	defer func() {
		if changed {
			s.invalidate(p)
		}
		if bulk != nil {
			bulk.end(effect{})
		}
	}()
	if s.HasLost(p) || !s.bases.IsCurrent(p, nil) {
		if err := begin(); err != nil {
			return nil, false, err
		}
	}
	// The files go first, because the table's rows hide older records in them.
	if changed, err = s.detach(p); err != nil {
		return nil, changed, err
	}
	// Replay needs the row of a key whose touch is still in the log. Such a key is left to the caller's purge.
	fresh, release := s.overlayOf(p, after)
	defer release()
	var rows []Row
	var size int64
	from, to := tableRange(p, after)
	err = s.table.Scan(from, to, func(key, value []byte) error {
		if isPointer(value) || len(value) >= s.opts.BlobBytes {
			byKey := func(r Row, key []byte) int { return bytes.Compare(r.Key, key) }
			if _, logged := slices.BinarySearchFunc(fresh, key[recordPrefixLen:], byKey); logged {
				return nil
			}
		}
		rows, size = append(rows, badgertable.DeletePresent(bytes.Clone(key))), size+int64(len(key))
		if len(rows) == dropAtOnce {
			return errEnough
		}
		return nil
	})
	if err != nil && !errors.Is(err, errEnough) || len(rows) == 0 {
		return nil, changed, err
	}
	switch {
	case s.failed() != nil:
		return nil, changed, s.failed()
	case !s.roomToDrop(size):
		return nil, changed, ErrFull
	case s.opts.fds.check() != nil:
		return nil, changed, ErrBusy
	}
	if err := begin(); err != nil {
		return nil, changed, err
	}
	s.applyMu.Lock()
	defer s.applyMu.Unlock()
	if err := s.applyDirectly(rows); err != nil {
		return nil, true, err
	}
	s.counts.deleted.Add(int64(len(rows)))
	signal(s.collectWake)
	return rows[len(rows)-1].Key[recordPrefixLen:], true, nil
}

// roomToDrop reports whether delete markers of that size fit. Something else may have filled the reserve, and a drop is
// then the only way to free space. It goes on while there is room for the compaction that it may cause.
func (s *Store) roomToDrop(size int64) bool {
	if s.scarce.Load() {
		size += s.opts.compactionBytes() / 2 // roomFor doubles its argument
	}
	return s.roomFor(size)
}

// PrepareDrop has the overlay's entries of p applied to the table, and waits briefly for that. It reports whether the
// drop should begin: they are applied, or cannot be now. Drop then finds all of p, and no purge enters the log.
// Purges in the overlay would hold up the return of p until a flush (see Receive).
func (s *Store) PrepareDrop(p ring.Partition) bool {
	for pause := time.Millisecond; s.inOverlay(p); pause *= 2 {
		if s.admitBase(0) != nil || s.scarce.Load() || s.opts.fds.check() != nil || s.aborted() {
			break
		}
		if pause > 32*time.Millisecond {
			return false
		}
		s.flush()
		time.Sleep(pause)
	}
	return true
}

func (s *Store) inOverlay(p ring.Partition) bool {
	rows, release := s.overlayOf(p, nil)
	release()
	return len(rows) > 0
}

// applyDirectly writes rows that are not in the log. The caller holds applyMu.
func (s *Store) applyDirectly(rows []Row) error {
	err := s.blobs.apply(rows)
	if err != nil && !s.aborted() {
		return s.fail("write to the table", err)
	}
	return err
}
