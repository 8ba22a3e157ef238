package store

import (
	"errors"
	"fmt"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/damage"
	"kai/node/record"
)

// errUnderRepair ends a daily check that has found unreadable records, and has left it to WatchDamage's caller.
var errUnderRepair = errors.New("store: damaged partitions await their repair")

// checkAll is the daily check. An error that wraps record.ErrCorrupt means that the store cannot go on.
func (s *Store) checkAll(pause func(took time.Duration) error) error {
	if err := s.checkNamed(); err != nil {
		return err
	}
	if err := s.checkPartitions(s.checkHeads, pause); err != nil {
		return err
	}
	err := s.verify(pause)
	if errors.Is(err, record.ErrCorrupt) && s.damage.Load() != nil { // repair can replace it if it is a record
		if err := s.checkPartitions(s.checkValues, pause); err != nil {
			return err
		}
		return s.verify(pause) // it may have done so meanwhile
	}
	return err
}

// checkPartitions calls check for each partition.
func (s *Store) checkPartitions(check func(ring.Partition) error, pause func(took time.Duration) error) (result error) {
	var owed time.Duration
	for _, p := range s.accounted() {
		began := time.Now()
		switch err := check(p); {
		case err == nil:
		case !errors.Is(err, record.ErrCorrupt) || s.damage.Load() == nil:
			return err
		case !errors.Is(err, damage.ErrLost): // missing records do not keep the files from being verified
			result = errUnderRepair
		}
		if owed += time.Since(began); owed >= time.Millisecond {
			if err := pause(owed); err != nil {
				return err
			}
			owed = 0
		}
	}
	return result
}

// checkHeads compares p with its tally, and checks that its pointers lead into blob files.
func (s *Store) checkHeads(p ring.Partition) error {
	defer s.blobs.pin().Add(-1)
	return s.scan(p, nil, func(key, _ []byte, rest *pointer) error {
		if rest == nil || s.blobs.file(rest.file) != nil {
			return nil
		}
		err := fmt.Errorf("%w: blob file %s is missing", record.ErrCorrupt, blobName(rest.file))
		return s.scanFailed(p, key, err, true)
	})
}

func (s *Store) checkValues(p ring.Partition) error {
	return s.Scan(p, nil, func(_, _ []byte) error { return nil })
}
