package bootstrap

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"testing"
)

// memScratch is a scratch file in memory.
type memScratch struct {
	bytes.Buffer
	freed int64
}

func (m *memScratch) ReadAt(p []byte, offset int64) (int, error) {
	if n := copy(p, m.Bytes()[offset:]); n < len(p) {
		return n, io.EOF
	}
	return len(p), nil
}

func (m *memScratch) Free(offset, length int64) {
	clear(m.Bytes()[offset : offset+length])
	m.freed += length
}

func (m *memScratch) Close() error { return nil }

// filledSorter has been given count keys, out of order, each with itself and padding as its record.
func filledSorter(t *testing.T, limit int64, count, padding int) (*sorter, *memScratch) {
	file := &memScratch{}
	s := &sorter{limit: limit, create: func() (scratch, error) { return file, nil }}
	for i := range count {
		key := fmt.Appendf(nil, "%08d", i*7919%count)
		check(t, s.add(0, key, append(key, make([]byte, padding)...)))
		if s.held > limit {
			t.Fatalf("%d bytes in memory", s.held)
		}
	}
	s.sort()
	return s, file
}

func TestSorterFreesWhatItHasMerged(t *testing.T) {
	const count = 20_000
	s, file := filledSorter(t, 8<<20, count, 1000)
	next := 0
	check(t, s.drain(t.Context(), func(r row) error {
		if want := fmt.Appendf(nil, "%08d", next); !bytes.Equal(r.key, want) || !bytes.HasPrefix(r.enc, want) {
			return fmt.Errorf("key %s instead of %s", r.key, want)
		}
		next++
		return nil
	}))
	if left := s.size - file.freed; next != count || len(s.runs) != 3 || left > 3*maxRunBuffer {
		t.Errorf("%d records in %d runs, %d bytes not freed", next, len(s.runs), left)
	}
}

func TestSorterRejectsADuplicateKey(t *testing.T) {
	for _, limit := range []int64{4 << 10, 1 << 20} {
		s, _ := filledSorter(t, limit, 500, 10)
		check(t, s.add(0, []byte("00000000"), []byte("again")))
		s.sort()
		if err := s.drain(t.Context(), func(row) error { return nil }); !errors.Is(err, errDuplicate) {
			t.Errorf("in %d bytes: %v", limit, err)
		}
	}
}

func TestSorterDetectsADamagedRun(t *testing.T) {
	for offset := range 3 * (runHeaderLen + 16) {
		s, file := filledSorter(t, 1<<10, 50, 0)
		file.Bytes()[offset] ^= 0x40
		if err := s.drain(t.Context(), func(row) error { return nil }); !errors.Is(err, errRunDamaged) {
			t.Errorf("damage at %d: %v", offset, err)
		}
	}
}
