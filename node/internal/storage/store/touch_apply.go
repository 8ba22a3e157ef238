package store

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"kai/node/internal/storage/medium"
	"kai/node/record"
)

// touchRetry is the pause between two reads of a touched row that is unreadable.
const touchRetry = 250 * time.Millisecond

// applyLogged writes a batch of the log to the table. It calls unreadable, without holding applyMu, for each touch
// whose previous row is damaged. That function may change the row, or have it left out.
func (s *Store) applyLogged(rows []Row, unreadable func(*Row, error) (leaveOut bool, _ error)) error {
	for {
		err := s.applyRows(rows)
		failed, ok := errors.AsType[*touchError](err)
		if !ok {
			return err
		}
		if leaveOut, err := unreadable(&rows[failed.row], failed.err); err != nil {
			return err
		} else if leaveOut {
			rows = slices.Concat(rows[:failed.row], rows[failed.row+1:])
		}
	}
}

// touchError means that nothing was applied, because the previous row of a touch is damaged.
type touchError struct {
	row int
	err error
}

func (e *touchError) Error() string { return "store: read a touched record: " + e.err.Error() }

// awaitTouched returns the applier's argument for applyLogged. The batch waits for rows that are only unreadable for a
// moment. After that a touch is left out, so that its value survives, and its partition counts as lost.
func (s *Store) awaitTouched() func(*Row, error) (bool, error) {
	var waited time.Duration
	return func(r *Row, err error) (bool, error) {
		p := partitionOfRow(r.Key)
		if s.noteDamage(p, err, false); waited >= medium.Patience {
			s.markDamaged(p, lost, err)
			return true, nil
		}
		if waited += touchRetry; !s.sleep(nil, touchRetry) {
			return false, ErrClosed
		}
		return false, nil
	}
}

// giveUpTouched is the replay's argument for applyLogged. A start has already waited for unreadable sectors.
func giveUpTouched(r *Row, _ error) (bool, error) {
	r.Value = withValueOf(r.Value, nil)
	return false, nil
}

// resolveTouches replaces each touch among rows by a shared pointer, or else by its whole record. If it fails, it has
// made no pointer, because the collector may move the values before the next try. The caller holds Store.applyMu.
func (b *blobs) resolveTouches(rows []Row) error {
	var previous []byte
	pointers := map[int]pointer{}
	for i := range rows {
		r := &rows[i]
		if r.Key[0] != spaceRecord || !isTouch(r.Value) {
			continue
		}
		var err error
		previous, _, err = b.heads.read(b.table, previous[:0], r.Key, false)
		for b.fds.patient(err) {
			previous, _, err = b.heads.read(b.table, previous[:0], r.Key, false)
		}
		var old pointer
		if err == nil && isPointer(previous) {
			old, err = parsePointer(r.Key, previous)
		}
		switch {
		case errors.Is(err, record.ErrCorrupt):
			return &touchError{i, err}
		case err != nil:
			return fmt.Errorf("store: read a touched record: %w", err)
		case !isPointer(previous):
			r.Value = withValueOf(r.Value, previous)
		default:
			if p, fits := touched(r.Key, r.Value, old); fits {
				pointers[i] = p
			} else {
				r.Value = withValueOf(r.Value, nil)
			}
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for i, p := range pointers {
		rows[i].Value = p.encode(rows[i].Key)
		if f := b.files[p.file]; f != nil {
			f.expiries.note(p.head, p.length)
		}
	}
	return nil
}
