package basefile

import (
	"bytes"
	"encoding/binary"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
)

// Set is the files of one partition. Each key occurs in at most one of them. A Set is immutable and safe for concurrent
// use; whoever obtains one releases it. A nil Set is empty.
type Set struct {
	// runs holds the files in as few sequences as possible that are sorted and do not overlap.
	runs [][]*File
	refs atomic.Int64
}

func newSet(files []*File) *Set {
	if len(files) == 0 {
		return nil
	}
	s := &Set{}
	s.refs.Store(1)
	byFirstKey := func(a, b *File) int { return bytes.Compare(a.first, b.first) }
	for _, f := range slices.SortedFunc(slices.Values(files), byFirstKey) {
		f.sets.Add(1)
		endsBefore := func(run []*File) bool { return bytes.Compare(run[len(run)-1].last, f.first) < 0 }
		i := slices.IndexFunc(s.runs, endsBefore)
		if i < 0 {
			i, s.runs = len(s.runs), append(s.runs, nil)
		}
		s.runs[i] = append(s.runs[i], f)
	}
	return s
}

// Release ends the caller's use of s. It may remove files from the disk.
func (s *Set) Release() {
	if s != nil && s.refs.Add(-1) == 0 {
		for _, f := range s.Files() {
			f.release()
		}
	}
}

// Files returns the files of s.
func (s *Set) Files() []*File {
	if s == nil {
		return nil
	}
	return slices.Concat(s.runs...)
}

// Has reports whether the file with that ID belongs to s.
func (s *Set) Has(id uint64) bool {
	hasID := func(f *File) bool { return f.id == id }
	return s != nil && slices.ContainsFunc(s.runs, func(run []*File) bool { return slices.ContainsFunc(run, hasID) })
}

// Without returns a Set of the other files.
func (s *Set) Without(f *File) *Set {
	return newSet(slices.DeleteFunc(s.Files(), func(other *File) bool { return other == f }))
}

// Records returns the number of records in s, including superseded ones.
func (s *Set) Records() (n int64) {
	for _, f := range s.Files() {
		n += int64(f.records)
	}
	return n
}

var readers = sync.Pool{New: func() any { return new(reader) }}

// Get appends key's record to dst and returns the file that holds it, or nil if none does.
func (s *Set) Get(dst, key []byte) ([]byte, *File, error) {
	if s == nil {
		return dst, nil, nil
	}
	r := readers.Get().(*reader)
	enc, f, err := s.find(r, key)
	dst, r.file = append(dst, enc...), nil
	readers.Put(r)
	return dst, f, err
}

func (s *Set) find(r *reader, key []byte) ([]byte, *File, error) {
	for _, run := range s.runs {
		if rest := from(run, key); len(rest) > 0 && bytes.Compare(rest[0].first, key) <= 0 {
			if enc, err := r.find(rest[0], key); err != nil {
				return nil, nil, err
			} else if enc != nil {
				return enc, rest[0], nil
			}
		}
	}
	return nil, nil, nil
}

// Suspect returns the only file that may hold key, or nil if none does. Unless the filters of several files match, it
// reads no block, and so is wrong about one absent key in a thousand.
func (s *Set) Suspect(key []byte) (suspect *File, err error) {
	if s == nil {
		return nil, nil
	}
	for _, run := range s.runs {
		rest, match := from(run, key), false
		if len(rest) == 0 || bytes.Compare(rest[0].first, key) > 0 {
			continue
		}
		if err := rest[0].guard(func() { match = rest[0].filter.MayContainKey(key) }); err != nil {
			return nil, err
		}
		if match && suspect != nil {
			_, suspect, err = s.Get(nil, key)
			return suspect, err
		} else if match {
			suspect = rest[0]
		}
	}
	return suspect, nil
}

// from returns the files of a run that hold keys from key on.
func from(run []*File, key []byte) []*File {
	return run[sort.Search(len(run), func(i int) bool { return bytes.Compare(run[i].last, key) >= 0 }):]
}

// listEntryLen is the fixed part of a file's entry in a list, which is little endian:
//
//	id 8 | size 8 | offset of the index 8 | length of the last key 1 | last key
const listEntryLen = 25

// List encodes s for Directory.Open.
func (s *Set) List() (list []byte) {
	for _, f := range s.Files() {
		for _, n := range []uint64{f.id, uint64(f.size), uint64(f.indexAt)} {
			list = binary.LittleEndian.AppendUint64(list, n)
		}
		list = append(append(list, byte(len(f.last))), f.last...)
	}
	return list
}

func parseList(list []byte) (files []*File, ok bool) {
	for len(list) > 0 {
		if len(list) < listEntryLen || len(list) < listEntryLen+int(list[listEntryLen-1]) {
			return nil, false
		}
		end := listEntryLen + int(list[listEntryLen-1])
		f := &File{
			id: binary.LittleEndian.Uint64(list), size: int64(binary.LittleEndian.Uint64(list[8:])),
			indexAt: int64(binary.LittleEndian.Uint64(list[16:])), last: bytes.Clone(list[listEntryLen:end]),
		}
		files, list = append(files, f), list[end:]
	}
	return files, true
}
