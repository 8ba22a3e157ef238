package bootstrap

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"

	"kai/node/ring"
)

const (
	// rowBytes is the size of a row in a slice that has grown by appending.
	rowBytes = 72
	// slabBytes is the unit in which a sorter allocates memory for small records.
	slabBytes = 32 << 10
)

var errDuplicate = errors.New("the snapshot contains a duplicate key")

// row is a state of a key. If enc is empty, the key is not to be stored.
type row struct {
	key, enc []byte
	p        ring.Partition
	order    uint32 // among rows of the same key, the lowest is the newest
}

func compareRows(x, y *row) int {
	if x.p != y.p {
		return cmp.Compare(x.p, y.p)
	}
	if c := bytes.Compare(x.key, y.key); c != 0 {
		return c
	}
	return cmp.Compare(x.order, y.order)
}

// sorter puts any number of records into table order within a fixed amount of memory. Whenever that is full, it writes
// a sorted run to a scratch file, and it merges the runs at the end.
type sorter struct {
	limit  int64 // of memory; a single record may exceed it
	create func() (scratch, error)
	// layered allows several rows of a key, of which the first added counts. Otherwise they are an error.
	layered bool

	rows []row
	slab []byte
	held int64 // bytes of rows
	runFile
}

// add copies a record, so that the frame that it came in is not retained.
func (s *sorter) add(p ring.Partition, key, enc []byte) error {
	n := len(key) + len(enc)
	if s.held+int64(n)+rowBytes > s.limit {
		if err := s.spill(); err != nil {
			return err
		}
	}
	data := s.alloc(n)
	copy(data[copy(data, key):], enc)
	s.rows = append(s.rows, row{key: data[:len(key)], enc: data[len(key):], p: p, order: uint32(len(s.rows))})
	s.held += int64(n) + rowBytes
	return nil
}

func (s *sorter) alloc(n int) (data []byte) {
	if n > slabBytes/16 {
		return make([]byte, n)
	}
	if n > len(s.slab) {
		s.slab = make([]byte, min(slabBytes, max(s.limit, int64(n))))
	}
	data, s.slab = s.slab[:n], s.slab[n:]
	return data
}

// sort sorts the rows in memory. It must follow the last add.
func (s *sorter) sort() { slices.SortFunc(s.rows, func(x, y row) int { return compareRows(&x, &y) }) }

func (s *sorter) eachInMemory(visit func(row) error) error {
	for _, r := range s.rows {
		if err := visit(r); err != nil {
			return err
		}
	}
	return nil
}

// spill moves the rows in memory to a new run.
func (s *sorter) spill() (err error) {
	if len(s.rows) == 0 {
		return nil
	}
	if s.file == nil {
		file, err := s.create()
		if err != nil {
			return err
		}
		s.file = file
	}
	s.sort()
	written, err := s.write(s.eachInMemory)
	clear(s.rows)
	s.runs, s.rows, s.held = append(s.runs, written), s.rows[:0], 0
	return err
}

// drain calls visit with the newest row of each key in table order, unless that row is empty. The row's slices are
// valid until visit returns.
func (s *sorter) drain(ctx context.Context, visit func(row) error) error {
	var last []byte
	first := true
	newest := func(r row) error {
		if !first && bytes.Equal(r.key, last) {
			if s.layered {
				return nil
			}
			return errDuplicate
		}
		if first, last = false, append(last[:0], r.key...); len(r.enc) == 0 {
			return nil
		}
		return visit(r)
	}
	if s.file == nil {
		return s.eachInMemory(newest)
	}
	if err := s.spill(); err != nil {
		return err
	}
	s.rows, s.slab = nil, nil // the merge needs their memory
	return s.mergeAll(ctx, s.limit, newest)
}

// close frees the memory and the scratch file.
func (s *sorter) close() {
	if s.rows, s.slab = nil, nil; s.file != nil {
		_ = s.file.Close() // its contents are no longer needed
	}
}
