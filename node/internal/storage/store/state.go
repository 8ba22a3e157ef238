package store

import (
	"encoding/json"
	"fmt"
)

// The table holds the store's own rows in spaceState: these, and those of the tallies.
const (
	appliedKey = "sapplied"
	stateKey   = "sstate"
)

// state is what the table tells of the former run.
type state struct {
	Known bool `json:"known"` // there was one
	Clean bool `json:"clean"`
	// Logging: there must be a log.
	Logging  bool   `json:"logging"`
	Interval bool   `json:"interval"`
	BootID   string `json:"boot_id"`
	// Amnesia lasts over restarts: the boot id differs only the first time.
	Amnesia bool `json:"amnesia"`
	// Damaged: the table failed its verification.
	Damaged bool `json:"damaged,omitempty"`
	// Verified is when the table was last found whole, or made, in Unix seconds; 0: long ago.
	Verified int64 `json:"verified,omitempty"`
	// Dissolves counts the base files whose records this run has written to the table: see countDissolve.
	Dissolves uint64 `json:"dissolves,omitempty"`
	// Run is a random number that identifies the run.
	Run uint64 `json:"run,omitempty"`
	// Tallied: the row of the tallies is current. It is unset in a directory of a release up to 0.4.0.
	Tallied bool `json:"tallied,omitempty"`
	// Summed: the sums of the blob files are current. It is unset in a directory of a release up to 0.6.0.
	Summed bool `json:"summed,omitempty"`
	// Spent is the last segment of a log that a clean stop has brought into the table whole. The next start does not
	// read it, nor those before it.
	Spent uint64 `json:"spent,omitempty"`
	// Garbage is the garbageNote of a clean stop.
	Garbage string `json:"garbage,omitempty"`

	applied position
	// oldFormat: the row was read in a format that does not allow all that this build writes.
	oldFormat bool
}

// storedState is the encoding of a state.
type storedState struct {
	state
	// Known is the number of the table's format. It is true in format 1, and false until a first start has finished.
	Known any `json:"known"`
	// Blobs and Bases say that there may be blob files and base files. Release 0.7.0 needs both to be set.
	Blobs bool `json:"blobs,omitempty"`
	Bases bool `json:"bases,omitempty"`
}

// tableFormat is the format that every start writes. It allows blob files, base files and touches.
const tableFormat = 4

// appliedRow says that the table has the log up to pos. As the last row of what is applied, it
// cannot be there before the rest.
func appliedRow(pos position) Row {
	return Row{Key: []byte(appliedKey), Value: checksumMeta(appliedKey, pos.append(nil))}
}

func (st state) row() Row {
	stored := storedState{state: st, Known: false, Blobs: true, Bases: true}
	if st.Known {
		stored.Known = tableFormat
	}
	text, err := json.Marshal(stored)
	if err != nil {
		text = nil // a struct of booleans and a string: cannot be
	}
	return Row{Key: []byte(stateKey), Value: checksumMeta(stateKey, text)}
}

func readState(t Table) (st state, err error) {
	text, err := readRow(t, stateKey)
	if err != nil {
		return st, err
	}
	if text != nil {
		var stored storedState
		if err := json.Unmarshal(text, &stored); err != nil {
			return st, fmt.Errorf("store: read %s: %w", stateKey, err)
		}
		st = stored.state
		format, numbered := stored.Known.(float64)
		if numbered && (format < 2 || format > tableFormat) {
			return st, fmt.Errorf("store: the table has format %v, but this build reads 1 to %d; "+
				"use the build that wrote it", format, tableFormat)
		}
		st.Known = numbered || stored.Known == true
		st.oldFormat = st.Known && (format != tableFormat || !stored.Blobs || !stored.Bases)
	}
	applied, err := readRow(t, appliedKey)
	if err == nil && len(applied) == 16 {
		st.applied = positionOf(applied)
	}
	return st, err
}

func readRow(t Table, key string) ([]byte, error) {
	b, found, err := t.Get(nil, []byte(key))
	if err == nil && found {
		b, err = openMeta(key, b)
	}
	if err != nil {
		return nil, fmt.Errorf("store: read %s: %w", key, err)
	}
	if !found {
		return nil, nil
	}
	return b, nil
}

// amend changes what the table tells the next start.
func (s *Store) amend(change func(*state)) error {
	s.applyMu.Lock()
	defer s.applyMu.Unlock()
	return s.amendLocked(change)
}

// amendLocked is amend for a caller that holds applyMu.
func (s *Store) amendLocked(change func(*state)) error {
	st, err := readState(s.table)
	if err != nil {
		return err
	}
	change(&st)
	return s.table.Apply([]Row{st.row()})
}

// forget notes that acknowledged writes may be missing from the log: a sync has failed, after which the kernel takes for clean
// what it could not write. No restart of the machine is needed to lose it.
func (s *Store) forget() error { return s.amend(func(st *state) { st.Amnesia = true }) }

// writeState notes in the table how the run goes.
func (s *Store) writeState(clean bool) error {
	s.applyMu.Lock()
	defer s.applyMu.Unlock()
	s.liveMu.Lock()
	logging := !clean || len(s.live) > 0 // the disk may have been too full to apply all
	s.liveMu.Unlock()
	st := state{
		Known: true, Clean: clean, Logging: logging, Interval: s.opts.Interval, BootID: s.opts.BootID,
		Amnesia: s.amnesia.Load(), Verified: s.verified.Load(), Run: s.run, Tallied: true, Summed: true,
	}
	if !logging {
		st.Spent, st.Garbage = s.segments.newest(), s.bases.garbageNote()
	}
	if err := s.table.Apply([]Row{st.row()}); err != nil {
		return fmt.Errorf("store: write %s: %w", stateKey, err)
	}
	return nil
}
