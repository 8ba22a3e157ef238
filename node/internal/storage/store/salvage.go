package store

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"kai/node/internal/base/lograte"
	"kai/node/internal/base/ring"
	"kai/node/internal/storage/badgertable"
	"kai/node/record"
)

// Damaged blocks are set aside as soon as anything meets them, so that they cannot stop a compaction or a start later.
// Their partitions are marked first, and the tallies then show whether they lack anything. See "Damage" in DESIGN.md.

// salvage is the work that waits for salvageLoop.
type salvage struct {
	wake chan struct{}
	// discarding is held while the damage of a partition is removed.
	discarding slowLock
	proofs     map[ring.Partition]*proofs

	mu       sync.Mutex
	suspects map[ring.Partition]bool // in which a read has failed
}

// settleRetry is the pause after a loss could not be settled.
const settleRetry = time.Second

var (
	errSetAside = errors.New("a damaged block was set aside")
	errOwnState = fmt.Errorf("%w: %w: a damaged block may hold the node's own state",
		record.ErrCorrupt, ErrTableDamaged)
)

// suspect has the damaged blocks of p set aside soon.
func (s *Store) suspect(p ring.Partition) {
	s.salvage.mu.Lock()
	defer s.salvage.mu.Unlock()
	s.salvage.suspects[p] = true
	signal(s.salvage.wake)
}

func (s *Store) takeSuspects() []ring.Partition {
	s.salvage.mu.Lock()
	defer s.salvage.mu.Unlock()
	defer clear(s.salvage.suspects)
	return slices.Sorted(maps.Keys(s.salvage.suspects))
}

// salvageLoop removes the damage that reads have met, retries what a start has gone on without, and settles the
// table's losses.
func (s *Store) salvageLoop(t *badgertable.Table, stop <-chan struct{}) {
	var said lograte.Limiter
	for pause := settleRetry; ; {
		var failure error
		for _, p := range s.takeSuspects() { // after a failure, the next read that fails asks again
			failure = cmp.Or(failure, s.salvagePartition(t, p))
		}
		var retry <-chan time.Time
		if slices.ContainsFunc(s.accounted(), s.HasLost) && t.AwaitsRetry() {
			failure, retry = cmp.Or(failure, s.reinstate(t)), time.After(pause)
			pause = min(2*pause, maxReinstatePause)
		}
		if err := s.settleLosses(t); err != nil {
			failure, retry = err, time.After(settleRetry)
		}
		if failure != nil && !errors.Is(failure, ErrClosed) && said.Allow("", time.Minute) {
			s.log.Error("store_damage_not_removed: check the disk", "error", failure)
		}
		select {
		case <-s.salvage.wake:
		case <-retry:
		case <-s.failing:
			return
		case <-s.abort:
			return
		case <-stop:
			return
		}
	}
}

// salvagePartition sets aside the blocks of p that are wrong on the disk. What the disk refuses to read may be intact,
// and stays until DiscardDamage unless no record needs it.
func (s *Store) salvagePartition(t *badgertable.Table, p ring.Partition) error {
	s.salvage.discarding.Lock()
	defer s.salvage.discarding.Unlock()
	return errors.Join(s.discardUnneeded(t.SetAsideDamage(tableRange(p, nil))), s.dissolveDamaged(p, false))
}

// markSetAside precedes the removal of damaged bytes that may be records of p.
func (s *Store) markSetAside(p ring.Partition) {
	s.amendAccount(p, func(a *account) {
		a.setAside = true
		a.staged.revise(a.staged.flags) // a scan that has begun proves nothing
	})
	s.markDamaged(p, lost, errSetAside)
}

// losses returns the table's losses that are not settled.
func (s *Store) losses() []badgertable.Loss {
	if t := s.badger; t != nil {
		return t.Losses()
	}
	return nil
}

// lostIn reports whether such a loss may include rows of that space.
func (s *Store) lostIn(space byte) bool {
	return slices.ContainsFunc(s.losses(), func(l badgertable.Loss) bool { return l.InSpace(space) })
}

// checkOwnRows fails if l may include the store's current state, or the current value of one of those names.
func (s *Store) checkOwnRows(l badgertable.Loss, names []string) error {
	keys := []string{appliedKey, talliesKey, upperTalliesKey, stateKey}
	for _, name := range names {
		keys = append(keys, string(spaceMeta)+name)
	}
	if slices.ContainsFunc(keys, func(key string) bool { return s.badger.MayLose(l, []byte(key)) }) {
		return errOwnState
	}
	return nil
}

// watchLosses ends a start. It marks the partitions that are known to be damaged, and has later losses marked.
func (s *Store) watchLosses() {
	for _, p := range s.bases.Partitions() {
		files, _ := s.bases.Acquire(p) // it fails only after Close
		for _, f := range files.Files() {
			if err := f.Failure(); err != nil {
				s.markDamaged(p, unreadable, err)
				s.suspect(p)
			}
		}
		files.Release()
	}
	if t := s.badger; t != nil {
		t.WatchLosses(s.admitLoss)
	}
	for _, l := range s.losses() {
		s.markLoss(l)
	}
	if slices.ContainsFunc(s.accounted(), s.HasLost) { // since an earlier run, so reportLoss will not be called
		s.blobs.heads.distrust()
	}
}

// admitLoss is asked before the table empties blocks. It does not wait for the log, which may be waiting for the
// compaction that asks. The table's note of the loss stands in for the marks until those are durable.
func (s *Store) admitLoss(l badgertable.Loss) error {
	var names []string
	if l.InSpace(spaceMeta) {
		s.appender.mu.Lock()
		names = slices.Collect(maps.Keys(s.appender.named))
		s.appender.mu.Unlock()
	}
	if err := s.checkOwnRows(l, names); err != nil {
		return err
	}
	s.markLoss(l)
	signal(s.salvage.wake)
	return nil
}

func (s *Store) markLoss(l badgertable.Loss) {
	for _, p := range s.partitionsIn(l) {
		s.markSetAside(p)
	}
}

// partitionsIn returns the partitions that may have records in l.
func (s *Store) partitionsIn(l badgertable.Loss) (all []ring.Partition) {
	if !l.InSpace(spaceRecord) {
		return nil
	}
	first, last := l.Range()
	var from, to ring.Partition
	if first[0] == spaceRecord {
		from = partitionOfRow(first)
	}
	if last[0] == spaceRecord {
		to = partitionOfRow(last)
	} else { // the store does not know the number of partitions
		to = slices.Max(append(s.accounted(), from))
	}
	s.appender.mu.Lock()
	defer s.appender.mu.Unlock()
	for p := from; p <= to; p++ {
		if s.appender.accounts[p] != nil || !s.appender.rest.is(exact) { // otherwise it was never written
			all = append(all, p)
		}
	}
	return all
}

func partitionOfRow(key []byte) ring.Partition {
	return ring.Partition(binary.BigEndian.Uint32(key[1:]))
}

// settleLosses makes the marks of the table's losses durable, and writes the rows again that the store has in memory.
func (s *Store) settleLosses(t *badgertable.Table) error {
	for _, l := range t.Losses() {
		for _, p := range s.partitionsIn(l) {
			if err := s.syncTally(p); err != nil {
				return err
			}
		}
		if err := s.settleLoss(t, l); err != nil {
			return err
		}
	}
	return nil
}

func (s *Store) settleLoss(t *badgertable.Table, l badgertable.Loss) error {
	if !s.roomFor(0) {
		return ErrFull
	}
	s.applyMu.Lock()
	defer s.applyMu.Unlock()
	if l.InSpace(spaceBlob) {
		if err := s.applyDirectly(s.blobs.usageRows()); err != nil {
			return err
		}
	}
	err := t.Settle(l)
	if err != nil && !s.aborted() {
		return s.fail("write to the table", err)
	}
	return err
}

// removeSetAside deletes the copies of damaged bytes once they are as old as the interval of the daily check, and no
// partition waits for repair. They may hold deleted values.
func (s *Store) removeSetAside() error {
	if t := s.badger; t != nil && !slices.ContainsFunc(s.accounted(), s.HasLost) {
		return t.RemoveSetAside(s.opts.VerifyEvery)
	}
	return nil
}
