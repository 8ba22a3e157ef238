package store

import (
	"errors"

	"kai/node/record"
)

// A blob file with damage is tainted. The collector moves its readable records away, whatever its live share is, and
// removes it once repair has replaced the others.

// taint has f collected soon.
func (b *blobs) taint(f *blobFile, cause error) {
	b.mu.Lock()
	known := f.tainted
	f.tainted = true
	b.mu.Unlock()
	if !known {
		b.log.Warn("store_blob_damaged: its readable records move to another file; check the disk", "error", cause)
	}
}

// verifyGarbage reads the entries that are not yet checked. Their damage costs no record, but shows a bad disk.
func (b *blobs) verifyGarbage(f *blobFile, size int64, checked map[uint32]bool) error {
	var enc []byte
	err := f.each(size, func(key []byte, entry pointer) (err error) {
		if !checked[entry.offset] {
			enc, err = f.readChecked(enc, key, entry)
		}
		return err
	})
	if errors.Is(err, record.ErrCorrupt) {
		b.taint(f, err)
		return nil
	}
	return err
}

// leaveToRepair reports a record of f that cannot be read. The result says whether repair will replace it.
func (b *blobs) leaveToRepair(f *blobFile, key []byte, err error) bool {
	if !errors.Is(err, record.ErrCorrupt) || !b.report(key, err) {
		return false
	}
	b.taint(f, err)
	return true
}

// reportCorrupt tells WatchDamage's caller about the record of a table key, and reports whether there is one.
func (s *Store) reportCorrupt(key []byte, err error) bool {
	s.noteDamage(partitionOfRow(key), err, true)
	return s.damage.Load() != nil
}

// eachPointer is eachLive for the entries from a damaged one on. Only the table knows which of those are needed, so it
// is read in full.
func (b *blobs) eachPointer(f *blobFile, from int64, stopped func() bool, fn func(key []byte, p pointer) error) error {
	return b.table.Scan([]byte{spaceRecord}, []byte{spaceRecord + 1}, func(key, value []byte) error {
		if stopped() {
			return errStopping
		}
		if !isPointer(value) {
			return nil
		}
		p, err := parsePointer(key, value)
		if err != nil || p.file != f.id || int64(p.offset) < from {
			return err
		}
		return fn(key, p)
	})
}

// distrustRows is for a start at which rows of blob files may be missing or old. Any entry may then be in use.
func (b *blobs) distrustRows() {
	for _, f := range b.files {
		f.size += f.torn
		f.torn, f.live = 0, f.size
	}
}

// usageRows returns the rows of all files.
func (b *blobs) usageRows() (rows []Row) {
	files := b.all()
	b.mu.RLock()
	defer b.mu.RUnlock()
	for _, f := range files {
		if !f.retired {
			rows = append(rows, f.usageRow())
		}
	}
	return rows
}
