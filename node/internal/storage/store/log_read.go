package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"slices"

	"kai/node/internal/storage/badgertable"
	"kai/node/internal/storage/medium"
)

// A replay reads segments through the page cache. It asks the device before it takes any bytes for invalid.

// load returns the content of a segment, with zeros for the sectors whose errors are lasting.
func (r *replay) load(seq uint64, file File) ([]byte, error) {
	size, err := file.Size()
	if err != nil {
		return nil, err
	}
	r.unreadable = nil
	buf := make([]byte, size)
	n, err := file.ReadAt(buf, 0)
	if err == nil || errors.Is(err, io.EOF) && int64(n) == size {
		return buf, nil
	}
	path := r.s.disk.Path(segmentName(seq))
	if path == "" || !medium.IsUnreadable(err) {
		return nil, err
	}
	reading, err := medium.Await(path, 0, size)
	if err != nil {
		return nil, err
	}
	if err := reading.Err(); err != nil {
		r.s.log.Warn("store_sectors_unreadable: the log is read without them; check the disk", "error", err)
		r.harmed[seq], r.unreadable = true, reading.Unreadable
	}
	return reading.Bytes, nil
}

// reread replaces the entry or header at off by what the device holds, and reports whether that differs.
func (r *replay) reread(seq uint64, buf []byte, off int) (changed bool, err error) {
	name := r.s.disk.Path(segmentName(seq))
	if name == "" {
		return false, nil
	}
	length := claimedSize(buf, off) + medium.Sector
	cached := buf[off:min(int64(off)+length, int64(len(buf)))]
	reading, err := medium.Read(name, int64(off), length)
	if err != nil || bytes.Equal(reading.Bytes, cached) {
		return false, err
	}
	if reading, err = medium.Await(name, int64(off), length); err != nil {
		return false, err
	}
	if len(reading.Unreadable) > 0 || bytes.Equal(reading.Bytes, cached) { // the cache has the only reading of those
		return false, nil
	}
	r.s.log.Warn(badgertable.Misread, "file", segmentName(seq), "offset", off)
	medium.Forget(name, int64(off), length)
	return copy(cached, reading.Bytes) == len(cached), nil
}

// claimedSize returns the size of the entry at off, or that of a header if none begins there.
func claimedSize(buf []byte, off int) int64 {
	b := buf[off:]
	if len(b) < entryHeaderLen || binary.LittleEndian.Uint32(b[8:]) != uint32(off) {
		return entryHeaderLen
	}
	return entryHeaderLen + int64(b[25]) + int64(binary.LittleEndian.Uint32(b[4:]))
}

// isUnreadable reports whether the invalid entry at off touches an unreadable sector, and so may be sound.
func (r *replay) isUnreadable(buf []byte, off int) bool {
	from, to := int64(off), int64(off)+claimedSize(buf, off)
	return slices.ContainsFunc(r.unreadable, func(p medium.Part) bool { return p.From < to && from < p.To })
}

// keepHarmed sets aside the segments in which the replay has given up bytes. They are not used again, but the records
// that it has passed over are read again later.
func (r *replay) keepHarmed() error {
	disk := r.s.disk
	if disk.Path("") == "" || r.s.badger == nil {
		return nil
	}
	for seq := range r.harmed {
		if err := r.s.badger.SetAside(disk.Path(segmentName(seq))); err != nil {
			return err
		}
	}
	for _, entry := range r.skipped {
		entry.Name = disk.Path(entry.Name)
		if err := r.s.badger.KeepForRetry(entry); err != nil {
			return err
		}
	}
	return nil
}
