package store

import (
	"bytes"
	"errors"
	"io/fs"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/medium"
	"kai/node/record"
)

// A blob file with damage is tainted. The collector moves its readable records away, whatever its live share is, and
// removes it once repair has replaced the others.

// taint has f collected soon.
func (b *blobs) taint(f *blobFile, cause error) {
	b.heads.distrust()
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
	s.noteFailedRead(partitionOfRow(key), key[recordPrefixLen:], err, true)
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

// forgetCached follows a failed read of the record of a table key, so that the next one asks the device.
func (b *blobs) forgetCached(key []byte, cause error) {
	p, ok, _ := b.current(new([]byte), key)
	if !ok {
		return
	}
	medium.Forget(b.path(p.file), int64(p.offset), p.entrySize(key))
	if medium.IsUnreadable(cause) { // so that confirmCorrupt need not wait for an error that has lasted already
		_, _ = medium.Read(b.path(p.file), int64(p.offset), p.entrySize(key))
	}
}

// confirmCorrupt returns those keys of p whose records are damaged on the device too, and keeps their blob files. It
// waits until read errors are lasting.
func (s *Store) confirmCorrupt(p ring.Partition, keys [][]byte) (confirmed [][]byte, err error) {
	type suspect struct {
		key []byte
		pointer
	}
	defer s.blobs.pin().Add(-1)
	byFile := map[uint64][]suspect{}
	for _, key := range keys {
		tableKey := appendTableKey(nil, p, key)
		var row []byte
		at, inBlob, err := s.blobs.current(&row, tableKey)
		if err != nil && !errors.Is(err, errBadPointer) {
			return nil, err
		}
		if inBlob {
			byFile[at.file] = append(byFile[at.file], suspect{tableKey, at})
		} else if record.Check(key, row) != nil { // unless the collector has read it after all, and moved it here
			confirmed = append(confirmed, key)
		}
	}
	for id, suspects := range byFile {
		from, to := int64(medium.Whole), int64(0)
		for _, e := range suspects {
			from, to = min(from, int64(e.offset)), max(to, int64(e.offset)+e.entrySize(e.key))
		}
		path, before := s.blobs.path(id), len(confirmed)
		r, err := medium.Await(path, from, to-from)
		missing := errors.Is(err, fs.ErrNotExist)
		if err != nil && !missing {
			return nil, err
		}
		for _, e := range suspects {
			if missing || !e.isIntactIn(r, from, e.key) {
				confirmed = append(confirmed, e.key[recordPrefixLen:])
			}
		}
		medium.Forget(path, from, to-from)
		if len(confirmed) > before && !missing && s.badger != nil {
			if err := s.badger.SetAside(path); err != nil {
				return nil, err
			}
		}
	}
	return confirmed, nil
}

// isIntactIn reports whether the record that p points to is sound in a reading of its file that begins at start.
func (p pointer) isIntactIn(r *medium.Reading, start int64, key []byte) bool {
	end := int64(p.offset) + p.entrySize(key)
	needed := int64(p.length)
	if p.shared {
		needed -= int64(len(p.head))
	}
	unreadable := func(u medium.Part) bool { return u.From < end && end-needed < u.To }
	if end-start > int64(len(r.Bytes)) || slices.ContainsFunc(r.Unreadable, unreadable) {
		return false
	}
	enc := r.Bytes[end-needed-start : end-start]
	if p.shared {
		enc = slices.Concat(p.head, enc)
	}
	return bytes.HasPrefix(enc, p.head) && record.Check(key[recordPrefixLen:], enc) == nil
}

// keeps reports whether a pointer into the file with that number may be current. No file has the number 0.
func (b *blobs) keeps(id uint64) bool {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return id == 0 || b.files[id] != nil && !b.files[id].retired
}
