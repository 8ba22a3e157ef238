package store

import (
	"time"

	"kai/node/internal/contract/damage"
	"kai/node/record"
)

// This file finds out what lies behind the released interfaces Table, Disk and Completion.

// useTable sets the fields through which the store reaches its table.
func (s *Store) useTable(t Table) {
	var ok bool
	if s.table, ok = t.(verifiedTable); !ok {
		s.table = uncheckedTable{t}
	}
	s.reclaimer, _ = t.(reclaimer)
	if b, ok := t.(badgerOwner); ok {
		s.underlying = b.badger()
	}
	if b, ok := t.(*BadgerTable); ok {
		s.badger = b.table
	}
}

// uncheckedTable has no checksums of its own.
type uncheckedTable struct{ Table }

func (uncheckedTable) Verify(func(time.Duration) error) error { return nil }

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
