package store

import (
	"kai/node/internal/storage/damage"
	"kai/node/record"
)

// This file has the store's type assertions. The simulators' tables have no files to look after, and only a
// replica's writes know what they replace.

// useTable sets the fields through which the store reaches its table.
func (s *Store) useTable(t Table) {
	s.table = t
	s.reclaimer, _ = t.(reclaimer)
	if b, ok := t.(*BadgerTable); ok {
		s.badger = b.table
	}
}

// freedBy returns the size of the value that a write replaces, if its writer knows it.
func freedBy(done Completion) (bytes int64, known bool) {
	if writer, ok := done.(interface{ Frees() uint32 }); ok {
		return int64(writer.Frees()), true
	}
	return 0, false
}

// replacedBy returns the ballot of the record that a write replaces, if its writer knows it.
func replacedBy(done Completion) (b record.Ballot, known bool) {
	if writer, ok := done.(damage.Replacer); ok {
		return writer.Replaces()
	}
	return b, false
}
