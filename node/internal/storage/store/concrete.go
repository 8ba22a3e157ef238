package store

import (
	"kai/node/internal/storage/damage"
	"kai/node/record"
)

// This file has the store's type assertions. The simulators' tables and disks have no files to look after, and only a
// replica's writes know what they replace.

// useTable sets the fields through which the store reaches its table.
func (s *Store) useTable(t Table) {
	s.table = t
	s.reclaimer, _ = t.(reclaimer)
	if b, ok := t.(*BadgerTable); ok {
		s.badger = b.table
	}
}

// osDisk returns nil unless the log is in the file system.
func (s *Store) osDisk() *OSDisk {
	d, _ := s.disk.(*OSDisk)
	return d
}

// path returns the path of a blob file, or nothing if the store has been given its disk.
func (b *blobs) path(id uint64) string {
	if disk, ok := b.disk.(blobDisk); ok {
		return disk.path(blobName(id))
	}
	return ""
}

// announceRead tells a file of the file system that a range will be read soon.
func announceRead(f File, off, length int64) {
	if own, ok := f.(bufferedFile); ok {
		willNeed(own.File, off, length)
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
