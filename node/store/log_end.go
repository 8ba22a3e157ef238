package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// A log that has lost its end, or was replaced by an older copy, looks like that of an earlier crash. So the store
// notes outside the log how far it is durable. The note is a lower bound and is never synced, which keeps it off the
// write path. It counts only for the run that wrote it.
//
//	0 crc32c (4)   4 run (8)   12 position (16)
const logEndName = "log-end"

// noteLogEnd writes the note, if the log has grown beyond noted.
func (s *Store) noteLogEnd(noted *position) {
	s.liveMu.Lock()
	end := s.synced
	s.liveMu.Unlock()
	if s.opts.Disk != nil || end == *noted {
		return
	}
	f, err := os.OpenFile(filepath.Join(s.opts.Dir, logEndName), os.O_CREATE|os.O_WRONLY, 0o600)
	if err == nil {
		_, err = f.Write(sealMeta(logEndName, end.append(binary.LittleEndian.AppendUint64(nil, s.run))))
		err = errors.Join(err, f.Close())
	}
	if err == nil { // otherwise the next call tries again; the log itself reports a disk that is full or has failed
		*noted = end
	}
}

// checkLogEnd fails if the previous run noted more than the table and the log now hold, which is up to end.
func (s *Store) checkLogEnd(st state, end position) error {
	if s.opts.Disk != nil {
		return nil
	}
	sealed, err := os.ReadFile(filepath.Join(s.opts.Dir, logEndName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("store: read the end of the log: %w; check the disk", err)
	}
	note, err := openMeta(logEndName, sealed)
	if err != nil || len(note) != 8+16 || binary.LittleEndian.Uint64(note) != st.Run {
		return nil
	}
	if noted := positionOf(note[8:]); end.less(noted) && st.applied.less(noted) {
		return fmt.Errorf("%w: it ends at offset %d of %s, but was durable up to offset %d of %s. %s", ErrLogCorrupt,
			end.offset, segmentName(end.segment), noted.offset, segmentName(noted.segment), whatToDo)
	}
	return nil
}
