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
	// Run is a random number that identifies the run. Releases up to d30f2ac drop it.
	Run uint64 `json:"run,omitempty"`
	// Tallied: the row of the tallies is current. Releases up to 0.4.0 drop it.
	Tallied bool `json:"tallied,omitempty"`
	// Summed: the sums of the blob files are current. Releases up to 0.6.0 drop it.
	Summed bool `json:"summed,omitempty"`
	// Spent is the last segment of a log that a clean stop has brought into the table whole. The next start does not
	// read it, nor those before it. Releases up to 0.6.0 drop it.
	Spent uint64 `json:"spent,omitempty"`
	// Garbage is the garbageNote of a clean stop. Releases up to 0.6.0 drop it.
	Garbage string `json:"garbage,omitempty"`

	applied position
	// blobs: the table may point into blob files.
	blobs bool
	// bases: the table and the log may hold lists of base files, and markers.
	bases bool
	// touches: the log may hold touches, and the table shared pointers.
	touches bool
}

// storedState is the encoding of a state. Known is true in format 1, and the number of any later format. Release
// 2f1a035 cannot decode a number there, so it refuses the directory before it changes anything.
type storedState struct {
	state
	Known any `json:"known"`
	// Blobs is set from format 3 on, if there may be blob files. Format 2 implies them.
	Blobs bool `json:"blobs,omitempty"`
	// Bases is set from format 4 on, if there may be base files. Format 3 implies them.
	Bases bool `json:"bases,omitempty"`
}

const (
	// blobFormat is the format of a table that may point into blob files.
	blobFormat = 2
	// baseFormat is the format of a table that may lie above base files.
	baseFormat = 3
	// touchFormat is the format of a table that may have shared pointers, and a log with touches.
	touchFormat = 4
)

// appliedRow says that the table has the log up to pos. As the last row of what is applied, it
// cannot be there before the rest.
func appliedRow(pos position) Row {
	return Row{Key: []byte(appliedKey), Value: sealMeta(appliedKey, pos.append(nil))}
}

func (st state) row() Row {
	stored := storedState{state: st, Known: st.Known}
	if st.touches {
		stored.Known, stored.Blobs, stored.Bases = touchFormat, st.blobs, st.bases
	} else if st.bases {
		stored.Known, stored.Blobs = baseFormat, st.blobs
	} else if st.blobs {
		stored.Known = blobFormat
	}
	text, err := json.Marshal(stored)
	if err != nil {
		text = nil // a struct of booleans and a string: cannot be
	}
	return Row{Key: []byte(stateKey), Value: sealMeta(stateKey, text)}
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
		if numbered && format != blobFormat && format != baseFormat && format != touchFormat {
			return st, fmt.Errorf("store: the table has format %v, but this build reads 1 to %d; "+
				"use the build that wrote it", format, touchFormat)
		}
		st.Known = numbered || stored.Known == true
		st.blobs, st.bases = format == blobFormat || stored.Blobs, format == baseFormat || stored.Bases
		st.touches = format == touchFormat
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
	st := state{Known: true, Clean: clean, Logging: logging, Interval: s.opts.Interval, BootID: s.opts.BootID, Amnesia: s.amnesia.Load(), Verified: s.verified.Load()}
	st.blobs, st.bases, st.Run = s.blobs.on.Load(), s.bases.on.Load(), s.run
	st.touches, st.Tallied, st.Summed = s.blobs.sharing.Load(), true, true
	if !logging {
		st.Spent, st.Garbage = s.segments.newest(), s.bases.garbageNote()
	}
	if err := s.table.Apply([]Row{st.row()}); err != nil {
		return fmt.Errorf("store: write %s: %w", stateKey, err)
	}
	return nil
}
