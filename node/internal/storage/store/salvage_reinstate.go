package store

import (
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/badgertable"
	"kai/node/internal/storage/damage"
	"kai/node/record"
)

// maxReinstatePause bounds the time between two reads of a sector that a start has gone on without.
const maxReinstatePause = 30 * time.Second

// reinstate puts records back whose sectors a start could not read correctly, if the drive returns them now. Only
// partitions that are marked get any, and they stay marked unless they match their tallies afterwards.
func (s *Store) reinstate(t *badgertable.Table) error {
	s.salvage.discarding.Lock()
	defer s.salvage.discarding.Unlock()
	changed := map[ring.Partition]bool{}
	s.applyMu.Lock()
	err := t.Reinstate(func(rows []Row) error {
		rows = slices.DeleteFunc(rows, func(r Row) bool { return !s.HasLost(partitionOfRow(r.Key)) })
		for _, r := range rows {
			changed[partitionOfRow(r.Key)] = true
		}
		if !s.roomFor(0) {
			return ErrFull
		}
		err := t.Apply(rows) // not applyDirectly: the usage of the blob files still includes these rows
		if err != nil && !s.aborted() {
			return s.fail("write to the table", err)
		}
		return err
	})
	err = errors.Join(err, t.Retry(".log", func(logged []byte) (bool, error) {
		e, intact := recordIn(logged)
		if !intact || !s.HasLost(e.p) {
			return intact, nil
		}
		changed[e.p] = true
		return true, s.reinstateLogged(&e)
	}))
	s.applyMu.Unlock()
	for p := range changed {
		s.invalidate(p)
		s.log.Info("store_sectors_readable: records that a start could not read are back", "partition", p)
		if failure := s.checkHeads(p); !errors.Is(failure, damage.ErrLost) {
			err = errors.Join(err, failure)
		}
	}
	return err
}

// recordIn returns the entry that fills b, if its record passes its own checksum.
func recordIn(b []byte) (e entry, intact bool) {
	if len(b) < entryHeaderLen || entryHeaderLen+int(b[25])+int(binary.LittleEndian.Uint32(b[4:])) > len(b) {
		return e, false
	}
	e, _ = loggedAt(b)
	return e, e.kind == kindRecord && record.Check(e.key, e.value) == nil
}

// reinstateLogged applies a record that a replay has passed over, unless its key has a newer one. The caller holds
// applyMu.
func (s *Store) reinstateLogged(e *entry) error {
	current, found, err := s.Get(nil, e.p, ring.Hash(e.key), e.key)
	switch {
	case err != nil || found && !record.PeekBallot(current).Less(record.PeekBallot(e.value)):
		return err
	case !s.roomFor(0):
		return ErrFull
	}
	return s.applyDirectly([]Row{e.row()})
}
