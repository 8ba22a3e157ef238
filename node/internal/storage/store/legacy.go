package store

import "fmt"

// This file has what only the directories of earlier releases need. Two other readers of such data are in package
// badgertable: tableDir, and the one for large values in pieces.

const oldSegmentFormat = 1

// upgradeFormat stores the current format in a table that has an older one. It must precede the replay of the log,
// which may write pointers to blob files.
func (s *Store) upgradeFormat(st state) error {
	if !st.oldFormat {
		return nil
	}
	if err := s.table.Apply([]Row{st.row()}); err != nil {
		return fmt.Errorf("store: write %s: %w", stateKey, err)
	}
	return nil
}

// forget keeps only which partitions are damaged.
func (all *tallies) forget() {
	all.rest = tally{}
	for p, t := range all.of {
		all.of[p] = tally{flags: t.flags & damaged}
	}
}
