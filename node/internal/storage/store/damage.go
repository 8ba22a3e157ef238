package store

import (
	"errors"
	"maps"
	"slices"
	"sync/atomic"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/damage"
	"kai/node/record"
)

// damageWatch holds the function of WatchDamage.
type damageWatch struct {
	atomic.Pointer[func(ring.Partition, damage.Kind)]
}

// WatchDamage has fn called for each partition that has lost records, now or later, and whenever a read meets a corrupt
// one. fn must not block. The caller takes on their repair; without one, the daily check fails the whole store.
func (s *Store) WatchDamage(fn func(ring.Partition, damage.Kind)) {
	s.damage.Store(&fn)
	for _, p := range s.accounted() {
		if s.HasLost(p) {
			fn(p, damage.Lost)
		}
	}
}

// accounted returns the partitions that have ever been written or scanned.
func (s *Store) accounted() []ring.Partition {
	s.appender.mu.Lock()
	defer s.appender.mu.Unlock()
	all := slices.Sorted(maps.Keys(s.appender.accounts))
	return slices.DeleteFunc(all, func(p ring.Partition) bool { return p == metaPartition })
}

// HasLost reports whether p lacks records, or has some that cannot be read. That lasts across restarts, until
// AcceptContents, until p is dropped, or until a complete scan finds everything after all.
func (s *Store) HasLost(p ring.Partition) (has bool) {
	s.amendAccount(p, func(a *account) { has = a.staged.is(damaged) })
	return has
}

const recordsLost = "store_records_lost: records of a partition are missing or unreadable; check the disk and see " +
	"kai doctor"

// reportLoss follows the first mark of damage in p's tally.
func (s *Store) reportLoss(p ring.Partition, cause error) {
	s.blobs.heads.distrust()
	s.invalidate(p) // or repair would see records that only the cache has
	s.counts.corrupt(damage.ErrLost)
	s.log.Error(recordsLost, "partition", p, "error", cause)
	if fn := s.damage.Load(); fn != nil {
		(*fn)(p, damage.Lost)
	}
}

// noteDamage handles an error of a read in p. Damage in a blob file concerns only the record that the table points to.
// Any other leaves it open which keys are affected.
func (s *Store) noteDamage(p ring.Partition, err error, inBlob bool) {
	if !errors.Is(err, record.ErrCorrupt) {
		return
	}
	s.blobs.heads.distrust()
	fn := s.damage.Load()
	if fn == nil || p == metaPartition {
		return
	}
	if inBlob {
		(*fn)(p, damage.Corrupt)
		return
	}
	s.markDamaged(p, unreadable, err)
	s.suspect(p)
}

// noteFailedRead is noteDamage for the read of one key. The next read of its value asks the device, not the page cache.
func (s *Store) noteFailedRead(p ring.Partition, key []byte, err error, inBlob bool) {
	if inBlob && errors.Is(err, record.ErrCorrupt) {
		s.blobs.forgetCached(appendTableKey(nil, p, key), err)
	}
	s.noteDamage(p, err, inBlob)
}

// markDamaged sets a flag of p's tally that makes HasLost true.
func (s *Store) markDamaged(p ring.Partition, flag tallyFlags, cause error) {
	var before tally
	s.amendAccount(p, func(a *account) {
		if before = a.staged.tally; !before.is(flag) {
			a.staged.revise(before.flags | flag)
		}
	})
	if !before.is(flag) {
		s.logTally(p, unawaited{})
	}
	if !before.is(damaged) {
		s.reportLoss(p, cause)
	}
}

// ScanRemains is ScanWhere for a damaged partition. It passes over corrupt records, and does not report that others
// are missing.
func (s *Store) ScanRemains(
	p ring.Partition, after []byte, want func(key, head []byte) bool, fn func(key, enc []byte) error,
) error {
	return s.scanPast(p, after, want, fn, func([]byte) {})
}

// scanPast is ScanRemains, and calls corrupt with each key that it passes over.
func (s *Store) scanPast(
	p ring.Partition, after []byte, want func(key, head []byte) bool, fn func(key, enc []byte) error,
	corrupt func(key []byte),
) error {
	for {
		err := s.ScanWhere(p, after, want, fn)
		damaged, ok := errors.AsType[*record.Damaged](err)
		if errors.Is(err, damage.ErrLost) {
			return nil
		} else if !ok {
			return err
		}
		after = damaged.Key
		corrupt(after)
	}
}

// AcceptContents ends HasLost: what p holds now counts as what was written to it. It returns when that is durable. The
// caller has discarded the damage, and writes nothing to p meanwhile.
func (s *Store) AcceptContents(p ring.Partition) error {
	if err := s.syncTally(p); err != nil { // so that the scan sees the current one
		return err
	}
	if err := s.runScan(merge{p: p, accept: true, fn: ignoreRecord}); err != nil {
		return err
	}
	return s.syncTally(p)
}
