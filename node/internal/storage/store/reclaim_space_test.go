package store

import (
	"encoding/binary"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/basefile"
	"kai/node/internal/test/memstore"
)

// spaceTest is a store on a real table, in virtual time. Its disk always has room.
type spaceTest struct {
	*testing.T
	opts  Options
	disk  *memstore.Disk
	table *BadgerTable
	s     *Store
	stop  func()
	// keys is the number of records, and pad the length of their values.
	keys, pad int
}

func newSpaceTest(t *testing.T, keys, pad int) *spaceTest {
	c := &spaceTest{T: t, disk: emptyDisk(), keys: keys, pad: pad}
	c.opts = Options{
		Dir: t.TempDir(), Disk: c.disk, ReserveBytes: -1, VerifyEvery: -1, TableMemoryBytes: MinTableMemoryBytes,
		MemTableBytes: 256 << 10, OverlayBytes: 1 << 20, SegmentBytes: 128 << 10, MaxRecordBytes: 32 << 10,
		BlobBytes: 4 << 10, // so that few records fill the table
		Bases:     basefile.Policy{MinBytes: 1},
	}
	if err := withHooks(&c.opts).fill(); err != nil {
		t.Fatal(err)
	}
	c.start()
	return c
}

func (c *spaceTest) start() {
	c.table = openedBadger(c.T, c.opts)
	c.opts.Table = c.table
	c.s, c.stop = running(c.T, c.opts)
}

func (c *spaceTest) close() {
	c.stop()
	if err := c.table.Close(); err != nil {
		c.Error(err)
	}
}

// tableBytes is the size of the table's files.
func (c *spaceTest) tableBytes() (sum int64) {
	for _, level := range c.s.Levels() {
		sum += level.Bytes
	}
	return sum
}

func (c *spaceTest) bytes() int64 {
	stats := c.s.Stats()
	return c.tableBytes() + stats.BlobBytes + stats.BaseBytes
}

func (c *spaceTest) load() {
	for i := range c.keys {
		put(c, c.s, numberedKey(i), 1, c.pad)
	}
}

// receive is load into base files.
func (c *spaceTest) receive() {
	for p := range ring.Partition(testPartitions) {
		w := c.s.Receive(c.Context(), p, 1)
		for i := range c.keys {
			key := []byte(numberedKey(i))
			if home, _ := place(key); home != p {
				continue
			}
			if err := w.Add(key, counted(key, 1, c.pad)); err != nil {
				c.Fatal(err)
			}
		}
		files, err := w.Finish()
		if err = errors.Join(err, c.s.Attach(p, files)); err != nil {
			c.Fatal(err)
		}
		w.Close()
	}
}

// remove purges the records but for every keep-th. Deleted records have a tombstone first; expired and flushed ones
// do not.
func (c *spaceTest) remove(keep int, tombstones bool) {
	for i := range c.keys {
		if i%keep != 0 && tombstones {
			put(c, c.s, numberedKey(i), 2, 0)
		}
	}
	if tombstones {
		c.s.flush()
		time.Sleep(time.Second)
	}
	for i := range c.keys {
		if i%keep != 0 {
			purge(c, c.s, numberedKey(i))
		}
	}
}

func (c *spaceTest) checkKept(keep int) {
	for i := range c.keys {
		if n := got(c, c.s, numberedKey(i)); (n == 1) != (i%keep == 0) || n > 1 {
			c.Fatalf("record %d has version %d", i, n)
		}
	}
}

func TestSpaceReturnsWithoutWrites(t *testing.T) {
	for _, kind := range []struct {
		name      string
		keys, pad int
		base      bool
	}{
		{"tiny", 8000, 100, false},
		{"small", 1500, 3900, false},
		{"only level 0", 400, 3900, false},
		{"large", 300, 20_000, false},
		{"base files", 1000, 3900, true},
	} {
		for _, how := range []string{"deleted", "expired or flushed", "restarted"} {
			t.Run(kind.name+"/"+how, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newSpaceTest(t, kind.keys, kind.pad)
					defer func() { c.close() }()
					if kind.base {
						c.receive()
					} else {
						c.load()
					}
					c.s.flush()
					time.Sleep(time.Minute)
					before := c.bytes()
					c.remove(10, how == "deleted")
					if how == "restarted" {
						c.close()
						c.start()
					}
					time.Sleep(3 * time.Minute)
					if after := c.bytes(); after > before/4 {
						t.Errorf("%d of %d bytes remain for a tenth of the records", after, before)
					}
					c.checkKept(10)
				})
			})
		}
	}
}

// Neither a load, nor a restart, nor a few purges are worth a rewrite.
func TestLittleGarbageIsLeftAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSpaceTest(t, 1500, 3900)
		defer func() { c.close() }()
		c.load()
		c.close()
		c.start()
		for i := 0; i < c.keys; i += 10 {
			purge(t, c.s, numberedKey(i))
		}
		c.s.flush()
		time.Sleep(time.Second)
		transactions := func() (last uint64) { // each writes its number: see "Layouts" in FORMAT.md
			err := c.table.Scan([]byte("n"), []byte("o"), func(_, number []byte) error {
				last = max(last, binary.BigEndian.Uint64(number))
				return nil
			})
			if err != nil || last == 0 {
				t.Fatalf("transaction %d: %v", last, err)
			}
			return last
		}
		before := transactions()
		time.Sleep(5 * time.Minute)
		if n := transactions() - before; n != 0 {
			t.Errorf("%d transactions were written to the table", n)
		}
	})
}

// A pass writes in proportion to what it frees, charges that to the latency budget, and holds up no write while it
// waits for the budget.
func TestShrinkIsPaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSpaceTest(t, 1500, 3900)
		defer func() { c.close() }()
		c.load()
		c.close()
		var charged atomic.Int64
		c.opts.Pace = func(bytes int) time.Duration {
			charged.Add(int64(bytes))
			return time.Minute
		}
		c.start()
		before := c.bytes()
		c.remove(10, false)
		time.Sleep(3 * time.Minute)
		if c.bytes() < before/2 {
			t.Error("the table shrank without waiting for the budget")
		}
		for minutes := 0; c.bytes() > before/4; minutes++ {
			if minutes == 60 {
				t.Fatalf("%d of %d bytes remain", c.bytes(), before)
			}
			began := time.Now()
			put(t, c.s, "other", uint64(minutes+1), 0)
			c.s.flush()
			time.Sleep(time.Minute)
			if c.s.hurried() || time.Since(began) > time.Minute+time.Second {
				t.Fatal("a write waits for the pass")
			}
		}
		time.Sleep(10 * time.Minute) // a step is charged after it
		if n := charged.Load(); n < before/2 || n > 4*before {
			t.Errorf("%d bytes were charged for a table of %d", n, before)
		}
		c.checkKept(10)
	})
}

func TestShrinkerSchedule(t *testing.T) {
	table := &reclaiming{}
	change := func(o *Options) {
		table.Table = o.Table.(*memstore.Table)
		o.Table, o.MemTableBytes = table, 4<<10
	}
	bubble(t, change, func(t *testing.T, s *Store, _ *memstore.Disk, _ *memstore.Table) {
		expect := func(when string, samples, passes int32) {
			t.Helper()
			if n, m := table.samples.Swap(0), table.times.Swap(0); n != samples || m != passes {
				t.Errorf("%s: %d samples and %d passes, want %d and %d", when, n, m, samples, passes)
			}
		}
		time.Sleep(time.Hour)
		expect("idle after a start", 1, 0)
		table.dead.Store(1 << 30)
		put(t, s, "a", 1, 0)
		time.Sleep(time.Hour)
		expect("without purges", 0, 0)
		for i := range 100 {
			put(t, s, "a", 2, 3000)
			put(t, s, "b", 2, 3000)
			purge(t, s, numberedKey(i))
			time.Sleep(time.Second)
		}
		expect("under writes", 0, 0)
		time.Sleep(time.Hour)
		expect("while passes do not help", 8, 8) // 20 s, doubling
	})
}
