package store

import (
	"encoding/binary"
	"fmt"
)

// A dissolve writes a file's records to the table, and then removes the file through the log. If the table later lost
// its last transactions, a replay would remove the file all the same. So both the table and the log count the dissolves
// of a run, and a start compares the counts.

// dissolvesName is the log's count: the run (8) and the count (8).
const dissolvesName = "store/dissolves"

// countDissolve is called once a file's records are in the table, and before the file leaves its list.
func (s *Store) countDissolve() error {
	var count uint64
	err := s.amend(func(st *state) {
		st.Dissolves++
		count = st.Dissolves
	})
	if err != nil {
		if s.aborted() {
			return err
		}
		return s.fail("write to the table", err)
	}
	done := make(outcome, 1)
	run := binary.LittleEndian.AppendUint64(nil, s.run)
	s.PutMeta(dissolvesName, binary.LittleEndian.AppendUint64(run, count), done)
	return s.await(done)
}

// checkDissolves fails if the table lacks the records of a dissolved file. The log has been replayed.
func (s *Store) checkDissolves(st state) error {
	logged, err := s.Meta(dissolvesName)
	if err != nil {
		return fmt.Errorf("store: read %s: %w", dissolvesName, err)
	}
	// The mark of a clean stop is the run's last transaction, so the table has all earlier ones.
	if st.Clean || len(logged) != 16 || binary.LittleEndian.Uint64(logged) != st.Run {
		return nil
	}
	if binary.LittleEndian.Uint64(logged[8:]) > st.Dissolves {
		return fmt.Errorf("%w: it lacks the records of a base file that was removed. %s", ErrTableDamaged, whatToDo)
	}
	return nil
}
