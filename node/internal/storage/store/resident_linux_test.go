package store

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"kai/node/internal/test/testwait"
)

// absentPages counts the pages of a mapping that are not in memory.
func absentPages(t *testing.T, pages []byte) (absent int) {
	states := make([]byte, (len(pages)+os.Getpagesize()-1)/os.Getpagesize())
	_, _, errno := unix.Syscall(unix.SYS_MINCORE,
		uintptr(unsafe.Pointer(&pages[0])), uintptr(len(pages)), uintptr(unsafe.Pointer(&states[0])))
	if errno != 0 {
		t.Fatal(errno)
	}
	for _, state := range states {
		absent += int(^state & 1)
	}
	return absent
}

// fillTable creates a store, and writes records to its table's files without the log.
func fillTable(t *testing.T, o Options, count int) {
	s, stop := running(t, o)
	stop()
	table, err := OpenBadger(s.opts)
	if err != nil {
		t.Fatal(err)
	}
	rows := make([]Row, count)
	for i := range rows {
		key := fmt.Appendf(nil, "key-%d", i)
		p, _ := place(key)
		rows[i] = Row{Key: appendTableKey(nil, p, key), Value: counted(key, 1, 100)}
	}
	if err := errors.Join(table.Apply(rows), table.Close()); err != nil {
		t.Fatal(err)
	}
}

func TestRunningStoreKeepsIndexes(t *testing.T) {
	o := Options{Dir: t.TempDir(), CacheBytes: 256 << 10, IndexBytes: 192 << 10, TableMemoryBytes: 1 << 10}
	fillTable(t, small(o), 40_000)
	s, stop := running(t, small(o))
	const stripe = 64 << 10
	testwait.Until(t, "the indexes are resident", func() bool { return s.Stats().ResidentIndexBytes > stripe })
	stop()
	resident := s.Stats().ResidentIndexBytes
	if left := int64(len(s.shards[0].cache.blocks)) * stripe; left != o.CacheBytes-resident/stripe*stripe {
		t.Errorf("the cache has %d bytes beside %d of indexes", left, resident)
	}
}

func TestLentCacheIsReleasedAndReturns(t *testing.T) {
	const stripe, count = 2 << 20, 4000
	s := &Store{loan: cacheLoan{memory: newArena(4 * stripe)}}
	s.shards = newShards(4*stripe, s.loan.memory)
	entryOf := func(i int) *entry {
		key := fmt.Appendf(nil, "key-%d", i)
		p, hash := place(key)
		return &entry{kind: kindRecord, p: p, hash: hash, key: key, value: counted(key, uint64(i), 4000)}
	}
	cached := func() (n int) {
		for i := range count {
			e := entryOf(i)
			if value, l := s.peek(nil, e); l.known && bytes.Equal(value, e.value) {
				n++
			} else if l.known {
				t.Fatalf("%s has another value", e.key)
			}
		}
		return n
	}
	for _, c := range []struct{ loan, stripes int }{
		{stripe - 1, 4}, {2 * stripe, 2}, {2*stripe - 1, 2}, {stripe, 3}, {9 * stripe, 1}, {0, 4},
	} {
		s.lendCache(int64(c.loan))
		before := cached()
		for i := range count {
			e := entryOf(i)
			s.shard(e.hash).keep(e, true, 0)
		}
		most := c.stripes * stripe / 4000
		if n := cached(); before > most || n > most || n < most-stripe/3000 {
			t.Errorf("%+v: %d records are cached, and %d after refilling", c, before, n)
		}
		// The first huge page may be shared with a stripe that is in use.
		if lent := s.loan.memory.mem[min(c.stripes+1, 4)*stripe:]; len(lent) > 0 {
			if absent := absentPages(t, lent) * os.Getpagesize(); absent != len(lent) {
				t.Errorf("%+v: %d of %d bytes are released", c, absent, len(lent))
			}
		}
	}
}
