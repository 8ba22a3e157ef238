package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"kai/node/durable"
	"kai/node/internal/base/lograte"
	"kai/node/internal/storage/medium"
)

// A log that has lost its end, or was replaced by an older copy, looks like that of an earlier crash. So the store
// notes outside the log how far it is durable. The note is a lower bound and follows the log with a delay, which keeps
// it off the write path. It counts only for the run that wrote it.
//
//	0 crc32c (4)   4 run (8)   12 position (16)
const logEndName = "log-end"

// logEndDelay leaves the note half a second to become durable, within a second of a write.
const logEndDelay = 500 * time.Millisecond

// logEndLoop notes the end of the log after each write. An idle store does not wake it.
func (s *Store) logEndLoop(stop <-chan struct{}) {
	var noted position
	var said lograte.Limiter
	var due <-chan time.Time
	for wake := s.logEndWake; ; {
		select {
		case <-wake:
			wake, due = nil, time.After(logEndDelay)
		case <-due:
			wake, due = s.logEndWake, nil
			if err := s.noteLogEnd(&noted); err != nil {
				signal(wake)
				if said.Allow("", time.Hour) {
					s.log.Warn("store_log_end_not_noted: after a crash, a loss at the end of the log may go "+
						"unnoticed; check the disk", "error", err)
				}
			}
		case <-s.abort:
			return
		case <-stop:
			return
		}
	}
}

// noteLogEnd makes the note durable, if the log has grown beyond noted.
func (s *Store) noteLogEnd(noted *position) error {
	s.liveMu.Lock()
	end := s.synced
	s.liveMu.Unlock()
	if end == *noted {
		return nil
	}
	flags, first := os.O_CREATE|os.O_WRONLY, *noted == position{}
	if first { // the old note does not count, and its sector may be unreadable
		flags |= os.O_TRUNC
	}
	f, err := os.OpenFile(filepath.Join(s.opts.Dir, logEndName), flags, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(checksumMeta(logEndName, end.append(binary.LittleEndian.AppendUint64(nil, s.run))))
	if err = errors.Join(err, fdatasync(f), f.Close()); err == nil && first {
		err = durable.SyncDir(s.opts.Dir)
	}
	if err == nil {
		*noted = end
	} else if medium.IsUnreadable(err) {
		*noted = position{} // the next attempt gets another sector
	}
	return err
}

// readLogEnd returns the position that the run has noted in dir, or zero. A damaged note proves nothing.
func readLogEnd(dir string, run uint64, read func(string, int64, int64) (*medium.Reading, error)) (position, error) {
	name := filepath.Join(dir, logEndName)
	stored, err := os.ReadFile(name)
	if _, invalid := openMeta(logEndName, stored); medium.IsUnreadable(err) || err == nil && invalid != nil {
		var r *medium.Reading
		if r, err = read(name, 0, medium.Sector); err == nil {
			stored = r.Bytes
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return position{}, err
	}
	note, err := openMeta(logEndName, stored)
	if err != nil || len(note) != 8+16 || binary.LittleEndian.Uint64(note) != run {
		return position{}, nil
	}
	return positionOf(note[8:]), nil
}

// checkLogEnd fails if the previous run noted more than the table and the log now hold, which is up to end.
func (s *Store) checkLogEnd(st state, end position) error {
	if s.opts.Disk != nil {
		return nil
	}
	noted, err := readLogEnd(s.opts.Dir, st.Run, medium.Await)
	if err != nil {
		return fmt.Errorf("store: read the end of the log: %w; check the disk", err)
	}
	if end.less(noted) && st.applied.less(noted) {
		return fmt.Errorf("%w: it ends at offset %d of %s, but was durable up to offset %d of %s. %s", ErrLogCorrupt,
			end.offset, segmentName(end.segment), noted.offset, segmentName(noted.segment), whatToDo)
	}
	return nil
}
