package store

import (
	"errors"
	"fmt"
	"time"

	"kai/node/internal/base/limits"
	"kai/node/internal/storage/badgertable"
	"kai/node/record"
)

// verifyRest is how many times as long as it reads a check rests, so that clients' requests have the disk for most of the time.
const verifyRest = 3

var errStopping = errors.New("store: stopping")

// verifyLoop checks the table every VerifyEvery. Damage that cannot be confined to partitions may hide what the node
// has promised, so it ends the node's vote, also after a restart.
func (s *Store) verifyLoop(stop <-chan struct{}) {
	if s.opts.VerifyEvery <= 0 {
		return
	}
	pause := func(took time.Duration) error {
		if !s.sleep(stop, verifyRest*took) {
			return errStopping
		}
		return nil
	}
	for first := true; s.sleep(stop, s.untilVerify(first)); first = false {
		started := time.Now()
		err := s.checkAll(pause)
		if err == nil {
			err = s.removeSetAside()
		}
		switch {
		case err == nil:
			s.verified.Store(time.Now().Unix())
			s.log.Info("store_table_verified", "duration", time.Since(started))
		case errors.Is(err, record.ErrCorrupt):
			s.failDamaged("verify the table", err)
			return
		case !errors.Is(err, errStopping) && s.failed() == nil:
			s.log.Warn("store_table_not_verified: verification did not finish and will be retried", "error", err)
		}
	}
}

// verify checks the table, and then the blob files and the base files that are open.
func (s *Store) verify(pause func(took time.Duration) error) error {
	if err := s.verifyTable(pause); err != nil {
		return err
	}
	if err := s.blobs.Verify(pause); err != nil {
		return err
	}
	return s.verifyBases(pause)
}

// untilVerify is the time until the next check, which begins up to half an hour before it is due. Restarts do not
// postpone it, or a node that restarts daily would never be checked. But a start after a crash has other things to read
// first. One after a clean stop reads nothing, and may be as short as the runs that have let the check become overdue.
func (s *Store) untilVerify(first bool) time.Duration {
	every := s.opts.VerifyEvery
	hour, last := every/24, s.verified.Load()
	due := min(time.Until(time.Unix(last, 0).Add(every)), every)
	if first && due <= 0 && s.CleanStop() {
		minute := hour / 60
		return minute/2 - stagger(s, uint64(last), minute/4)
	}
	return max(due, hour) - stagger(s, uint64(last), hour/2)
}

// failDamaged fails the store, and condemns it.
func (s *Store) failDamaged(what string, err error) {
	_ = s.fail(what, fmt.Errorf("%w. Restart the node. If it does not start: %s", err, whatToDo))
	if err := s.condemn(); err != nil {
		s.log.Error("store_table_not_condemned", "error", err, "fix", whatToDo)
	}
}

// condemn makes the next Open verify the table before anything else.
func (s *Store) condemn() error { return s.amend(func(st *state) { st.Damaged = true }) }

// reverify checks a condemned table. It may be whole after all: the fault may have been in memory. Damage to other
// files concerns only records, and is left to repair.
func (s *Store) reverify(st state) error {
	if !st.Damaged {
		return nil
	}
	s.log.Warn("store_table_condemned: the table failed its daily check; verifying it before starting, which may " +
		"take minutes")
	if err := s.table.Verify(func(time.Duration) error { return nil }); limits.OutOfFiles(err) {
		return err
	} else if err != nil && !errors.As(err, new(*badgertable.Unreadable)) { // those are left to whoever needs them
		return fmt.Errorf("%w: %w. %s", ErrTableDamaged, err, whatToDo)
	}
	return nil
}

// ErrTableDamaged: the table failed its checksums. Records may be missing from it unseen.
var ErrTableDamaged = badgertable.ErrDamaged
