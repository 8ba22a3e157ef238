package store

import (
	"fmt"
	"maps"
	"slices"

	"github.com/cespare/xxhash/v2"

	"kai/node/record"
)

// namedTerms has what each named value adds to the tally of metaPartition. They are few, so the store itself remembers
// what a write replaces. It is guarded by appender.mu.
type namedTerms map[string]namedTerm

type namedTerm struct {
	term   uint64
	writes uint32
}

// termOfNamed identifies a value by its checksum, so a corrupt one is left to its reader. It is zero for the name whose
// entries belong to other partitions.
func termOfNamed(name, stored []byte) uint64 {
	if string(name) == tallyName {
		return 0
	}
	return xxhash.Sum64(stored[:min(len(stored), 4)]) ^ xxhash.Sum64(name)
}

// book returns the effect of a named value that is about to be staged.
func (n namedTerms) book(e *entry) effect {
	old, term := n[string(e.key)], termOfNamed(e.key, e.value)
	if term != 0 {
		n[string(e.key)] = namedTerm{term, old.writes + 1}
	}
	return effect{term - old.term, true}
}

// openNamed compares the named values with their tally, after the replay. They hold the node's promises and
// configurations, which no other replica can give back.
func (s *Store) openNamed() error {
	var sum uint64
	s.appender.named = namedTerms{}
	err := s.table.Scan([]byte{spaceMeta}, []byte{spaceMeta + 1}, func(key, value []byte) error {
		if term := termOfNamed(key[1:], value); term != 0 {
			s.appender.named[string(key[1:])] = namedTerm{term: term}
			sum += term
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("store: read the node's metadata: %w. If the error persists: %s", err, whatToDo)
	}
	if t := s.applied.get(metaPartition); t.is(exact) && t.sum != sum {
		return fmt.Errorf("%w: the node's metadata differs from what was written. %s", ErrTableDamaged, whatToDo)
	}
	if !s.applied.get(metaPartition).is(exact) && s.lostIn(spaceMeta) {
		return errOwnState
	}
	s.applied.of[metaPartition] = tally{sum, exact}
	return nil
}

// checkNamed compares the named values with what was written, while the store runs.
func (s *Store) checkNamed() error {
	s.appender.mu.Lock()
	written := maps.Clone(s.appender.named)
	s.appender.mu.Unlock()
	if err := s.syncTally(metaPartition); err != nil { // afterwards, all of those are visible
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(written)) {
		want := metaEntry(name, nil)
		stored, found, err := s.get(nil, &want, anySize)
		if err != nil {
			return err
		}
		s.appender.mu.Lock()
		unchanged := s.appender.named[name] == written[name]
		s.appender.mu.Unlock()
		if unchanged && (!found || termOfNamed(want.key, stored) != written[name].term) {
			return fmt.Errorf("%w: the metadata %q differs from what was written", record.ErrCorrupt, name)
		}
	}
	return nil
}
