package badgertable

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"kai/node/durable"
	"kai/node/internal/storage/medium"
)

// This file keeps the bytes that a salvage replaces. They lie in the table's directory, whichever file they are from.

const (
	// asideSuffix names damaged bytes, or a damaged file.
	asideSuffix = ".damaged"
	// originalSuffix names a damaged file that a start has replaced by a copy. The replacement is
	// provisional until the table is written to, so a start that fails costs nothing if the error passes later.
	originalSuffix = ".unreadable"
)

// asideName returns a path in dir for bytes of the file name. Different bytes need different tags.
func asideName(dir, name, tag string) string {
	base, kind := filepath.Base(name), filepath.Ext(name)
	return filepath.Join(dir, strings.TrimSuffix(base, kind)+"-"+tag+kind+asideSuffix)
}

// keepBytes stores a copy of what the file name has at offset.
func keepBytes(name string, offset int64, b []byte) error {
	tag := fmt.Sprintf("%d-%08x", offset, crc32.ChecksumIEEE(b))
	return durable.WriteFile(asideName(filepath.Dir(name), name, tag), b, 0o600)
}

// keepFile keeps the file at path in dir, as one of that name.
func keepFile(dir, name, path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	as := asideName(dir, name, fmt.Sprint(info.Sys().(*syscall.Stat_t).Ino))
	if err := link(path, as); err != nil {
		return err
	}
	return os.Chtimes(as, time.Time{}, time.Now()) // for RemoveSetAside
}

// link gives a file a second name, so that even its unreadable sectors outlive it. If the file system cannot do that,
// it copies what is readable. An existing file of that name is taken for the result of an earlier call.
func link(name, as string) error {
	if err := durable.Link(name, as); !errors.As(err, new(*os.LinkError)) {
		return err
	}
	r, err := medium.Read(name, 0, medium.Whole)
	if err != nil {
		return err
	}
	return durable.WriteFile(as, r.Bytes, 0o600)
}

// SetAside keeps a damaged file of the store until RemoveSetAside. The caller may remove it, but must not write to it.
func (t *Table) SetAside(name string) error { return keepFile(t.db.dir, name, name) }

// RemoveSetAside deletes the damaged bytes that have been kept for that long. No record may be missing.
func (t *Table) RemoveSetAside(age time.Duration) error {
	if err := t.GiveUpRetries(); err != nil {
		return err
	}
	return eachFile(t.db.dir, asideSuffix, func(name string) error {
		info, err := os.Stat(name)
		if err != nil || time.Since(info.ModTime()) < age {
			return err
		}
		return os.Remove(name)
	})
}

// replaceUnreadable replaces a file that Badger has not opened by r, which is all of it. Its unreadable sectors are
// ordinary damage from then on.
func (s *salvager) replaceUnreadable(name string, r *medium.Reading) error {
	s.log.Warn("store_sectors_unreadable: the file is replaced by a copy without them; check the disk",
		"error", r.Err())
	return replaceBy(name, r)
}

// replaceByCopy lets a start empty wrong blocks of a file without writing to their sectors.
func replaceByCopy(name string) error {
	r, err := medium.Await(name, 0, medium.Whole)
	if err != nil {
		return err
	}
	return replaceBy(name, r)
}

func replaceBy(name string, r *medium.Reading) error {
	if err := link(name, name+originalSuffix); err != nil {
		return err
	}
	return durable.WriteFile(name, r.Bytes, 0o600)
}

// restoreOriginals undoes the provisional replacements in dir, so that this start judges the originals anew.
func (s *salvager) restoreOriginals(dir string) error {
	return eachFile(dir, originalSuffix, func(original string) error {
		name := strings.TrimSuffix(original, originalSuffix)
		isTable := filepath.Ext(name) == ".sst"
		if _, err := os.Stat(name); errors.Is(err, fs.ErrNotExist) && isTable {
			return nil // it was compacted
		}
		r, err := medium.Read(original, 0, medium.Whole)
		switch {
		case err != nil:
			return err
		case len(r.Unreadable) == 0:
			s.log.Info("store_sectors_readable: a file that an earlier start could not read is used again",
				"file", name)
		case !isTable:
			return nil // Badger would cut the log of a memtable at the remaining sector
		default: // the first copy may have sectors that have failed since
			if err := link(name, asideName(dir, name, "copy")); err != nil {
				return err
			}
		}
		// The original keeps its other name until the notes are gone, so that a start after a crash does the rest.
		temporary := name + ".new"
		_ = os.Remove(temporary) // it exists only after a crash
		if err := link(original, temporary); err != nil {
			return err
		}
		if err := durable.Rename(temporary, name); err != nil {
			return err
		}
		_ = os.Remove(temporary) // a rename does nothing if both names are of one file
		err = eachFile(dir, lossSuffix, func(note string) error {
			if !strings.HasPrefix(note, original) {
				return nil
			}
			return os.Remove(note)
		})
		if err == nil {
			err = durable.SyncDir(dir)
		}
		if err != nil {
			return err
		}
		return os.Remove(original)
	})
}

// finishReplacements makes the provisional replacements in dir final. It precedes the first write.
func finishReplacements(dir string) error {
	return eachFile(dir, originalSuffix, func(original string) error {
		if err := keepFile(dir, strings.TrimSuffix(original, originalSuffix), original); err != nil {
			return err
		}
		if err := os.Remove(original); err != nil {
			return err
		}
		return durable.SyncDir(dir)
	})
}

// errProvisional delays a compaction, after which no start could return to the original of its input.
var errProvisional = errors.New("a compaction waits for the start to end, because its input had unreadable sectors")

// originalOf returns the path of the file that name provisionally replaces, or else name.
func originalOf(name string) string {
	if _, err := os.Stat(name + originalSuffix); err == nil {
		return name + originalSuffix
	}
	return name
}
