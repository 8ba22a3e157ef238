package store

import (
	"bytes"
	"cmp"
	"errors"
	"io/fs"
	"path/filepath"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/badgertable"
	"kai/node/internal/storage/basefile"
	"kai/node/internal/storage/medium"
	"kai/node/record"
)

// dissolveDamaged moves the readable records of p's damaged base files to the table, and keeps the files aside. With
// force it waits until read errors are lasting, and then gives up those sectors. Otherwise it leaves a file whose
// unreadable records may be needed, and returns its error. The caller holds salvage.discarding.
func (s *Store) dissolveDamaged(p ring.Partition, force bool) error {
	for {
		files, err := s.bases.Acquire(p)
		if err != nil {
			return err
		}
		var dissolved bool
		for _, f := range files.Files() {
			if !dissolved && err == nil {
				dissolved, err = s.dissolveIfDamaged(p, files, f, force)
			}
		}
		if files.Release(); !dissolved || err != nil {
			return err
		}
	}
}

func (s *Store) dissolveIfDamaged(p ring.Partition, files *basefile.Set, f *basefile.File, force bool) (bool, error) {
	cause := f.Verify()
	if !errors.Is(cause, record.ErrCorrupt) {
		return false, cause
	}
	name, _, size := f.Index()
	path := filepath.Join(s.opts.Dir, baseDir, name)
	r, onDisk, err := s.readBase(f, path, force)
	if err != nil {
		return false, err
	}
	var rows []Row
	var rowBytes int64
	remains := f.EachIn(r.Bytes, func(key, enc []byte) {
		rows = append(rows, Row{Key: appendTableKey(nil, p, key), Value: bytes.Clone(enc)})
		rowBytes += int64(len(enc))
	})
	if remains.Intact && len(r.Unreadable) == 0 && f.Failure() == nil {
		s.log.Warn(badgertable.Misread, "error", cause)
		if !onDisk {
			return false, nil
		}
		return false, r.Refresh()
	}
	var lost []medium.Part
	for _, between := range remains.Lost {
		lost = append(lost, medium.Part{Name: path, From: between[0], To: between[1]})
	}
	// The drive may also return the right bytes later, which matters if no other node has them.
	mayReturn := len(r.Unreadable) > 0 || int64(len(r.Bytes)) < size || onDisk && s.opts.Alone()
	if mayReturn && len(lost) > 0 && !force && !s.unneeded([]ring.Partition{p}, lost) {
		return false, cmp.Or(r.Err(), cause)
	}
	if s.badger != nil && onDisk {
		if err := s.badger.SetAside(path); err != nil {
			return false, err
		}
	}
	s.log.Warn("store_damage_set_aside: a damaged base file is no longer used; check the disk", "error", cause)
	s.markSetAside(p)
	if err := s.syncTally(p); err != nil {
		return false, err
	}
	return true, dissolver{s: s}.replace(p, files, f, rows, rowBytes)
}

// readBase returns what the device holds of f, and whether there is a file at path.
func (s *Store) readBase(f *basefile.File, path string, await bool) (r *medium.Reading, onDisk bool, err error) {
	if s.opts.Disk != nil {
		content, err := f.Content()
		return &medium.Reading{Bytes: content}, false, err
	}
	read := medium.Confirm
	if await {
		read = medium.Await
	}
	if r, err = read(path, 0, medium.Whole); errors.Is(err, fs.ErrNotExist) {
		return new(medium.Reading), false, nil
	}
	return r, true, err
}
