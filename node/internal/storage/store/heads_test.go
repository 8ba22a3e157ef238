package store

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/damage"
	"kai/node/internal/test/memstore"
	"kai/node/internal/test/mutant"
	"kai/node/record"
)

// headOptions sends records of 200 bytes and more to blob files, and has a cache.
func headOptions(table Table) Options {
	return small(Options{Disk: emptyDisk(), Table: table, BlobBytes: 200, CacheBytes: 1 << 20})
}

// cooled waits until the table has all writes, and then empties the record cache of key's partition.
func cooled(t *testing.T, s *Store, key string) {
	t.Helper()
	flushed(t, s)
	p, _ := place([]byte(key))
	s.invalidate(p)
}

func peekStamp(s *Store, key string) (stamp uint64, holds uint32, known bool) {
	p, hash := place([]byte(key))
	b, holds, known := s.PeekHead(p, hash, []byte(key))
	return uint64(b.Stamp), holds, known
}

// lookupCounter counts the lookups of records.
type lookupCounter struct {
	Table
	lookups atomic.Int64
}

func (c *lookupCounter) Get(dst, key []byte) ([]byte, bool, error) {
	if key[0] == spaceRecord {
		c.lookups.Add(1)
	}
	return c.Table.Get(dst, key)
}

// Every step finds the record cache empty, and is applied before the next.
func TestSessionNeedsNoLookup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := &lookupCounter{Table: memstore.NewTable()}
		s, stop := running(t, headOptions(table))
		defer stop()
		put(t, s, "other", 1, large)
		flushed(t, s)
		table.lookups.Store(0)

		const key = "session"
		p, hash := place([]byte(key))
		for n, step := range []func(){
			func() { got(t, s, key); put(t, s, key, 1, large) },
			func() { touch(t, s, key, 2) },
			func() { put(t, s, key, 3, 2*large) },
		} {
			step()
			cooled(t, s, key)
			stamp, holds, known := peekStamp(s, key)
			enc, _, err := s.Get(nil, p, hash, []byte(key))
			if err != nil || !known || stamp != uint64(n+1) || holds != record.Holds([]byte(key), enc) {
				t.Fatalf("step %d: ballot %d, %d bytes, known %t, %v", n, stamp, holds, known, err)
			}
			cooled(t, s, key)
		}
		if _, omitted, _, err := s.GetHead(nil, p, hash, []byte(key)); err != nil || omitted < large {
			t.Fatalf("the head omits %d bytes: %v", omitted, err)
		}
		purge(t, s, key)
		flushed(t, s)
		if n := table.lookups.Load(); n != 0 {
			t.Errorf("%d lookups", n)
		}
		if n := got(t, s, key); n != 0 {
			t.Errorf("the purged key holds %d", n)
		}
	})
}

func TestHeadsDescribeRecordsInTheTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, stop := running(t, headOptions(memstore.NewTable()))
		defer stop()
		put(t, s, "large", 1, large)
		put(t, s, "small", 2, 20)
		cooled(t, s, "small")
		stamp, holds, known := peekStamp(s, "small")
		p, hash := place([]byte("small"))
		enc, _, err := s.Get(nil, p, hash, []byte("small"))
		if err != nil || !known || stamp != 2 || holds != record.Holds([]byte("small"), enc) {
			t.Errorf("ballot %d, %d bytes, known %t, %v", stamp, holds, known, err)
		}
		s.invalidate(p)
		if b, _, _ := s.PeekHead(p, hash, []byte("the same hash")); !b.IsZero() {
			t.Error("another key was answered by its hash")
		}
	})
}

func TestHeadsAreBounded(t *testing.T) {
	const keys = 4000
	for pad, most := range map[int]int64{20: 0, large: 1 << 20 / headsShare} {
		synctest.Test(t, func(t *testing.T) {
			s, stop := running(t, headOptions(memstore.NewTable()))
			defer stop()
			for i := range keys {
				put(t, s, numberedKey(i), uint64(i+1), pad)
			}
			flushed(t, s)
			for i := range keys {
				if n := got(t, s, numberedKey(i)); n != uint64(i+1) {
					t.Fatalf("key %d holds %d", i, n)
				}
			}
			if bytes := s.blobs.heads.bytes(); bytes > most || bytes < most*9/10 {
				t.Errorf("with values of %d bytes, heads take %d bytes, want up to %d", pad, bytes, most)
			}
		})
	}
}

func overwriteOfACachedHead(t *testing.T) error {
	s, stop := running(t, headOptions(memstore.NewTable()))
	defer stop()
	for n := range uint64(3) {
		put(t, s, "key", n+1, large)
		cooled(t, s, "key")
		if have := got(t, s, "key"); have != n+1 {
			return fmt.Errorf("the record went back to %d", have)
		}
	}
	return nil
}

// A reader has an old row from the table when a write goes all the way into it.
func overwriteDuringALookup(t *testing.T) error {
	table := &gatedTable{Table: memstore.NewTable()}
	opts := headOptions(table)
	s, stop := running(t, opts)
	put(t, s, "key", 1, large)
	stop()
	s, stop = running(t, opts)
	defer stop()
	table.after = func() {
		put(t, s, "key", 2, large)
		flushed(t, s)
	}
	got(t, s, "key") // either record was current meanwhile
	cooled(t, s, "key")
	if have, _, _ := peekStamp(s, "key"); have != 2 {
		return fmt.Errorf("the record went back to %d", have)
	}
	return nil
}

// Repair would not send a record again whose ballot this replica claims to hold.
func checkForgotten(s *Store, p ring.Partition, key []byte) error {
	if b, _, _ := s.PeekHead(p, ring.Hash(key), key); !b.IsZero() {
		return errors.New("the store vouches for a record that it has lost")
	}
	return nil
}

func lossOfACachedRow(t *testing.T) error {
	c, key := newChecked(t, nil), []byte("key")
	defer c.stop()
	c.write("key", large)
	flushed(t, c.s)
	if err := c.table.Apply([]Row{{Key: appendTableKey(nil, checkedPartition, key), Delete: true}}); err != nil {
		return err
	}
	if err := c.s.Scan(checkedPartition, nil, record.Check); !errors.Is(err, damage.ErrLost) {
		return fmt.Errorf("the scan has not found the loss: %v", err)
	}
	return checkForgotten(c.s, checkedPartition, key)
}

// A snapshot reads a small record whose row has vanished, and no scan has noticed that yet.
func lossThatALookupMeets(t *testing.T) error {
	table, key := memstore.NewTable(), []byte("small")
	s, stop := running(t, headOptions(table))
	defer stop()
	put(t, s, "large", 1, large)
	put(t, s, "small", 2, 20)
	cooled(t, s, "small")
	p, hash := place(key)
	if err := table.Apply([]Row{{Key: appendTableKey(nil, p, key), Delete: true}}); err != nil {
		return err
	}
	if _, _, known := s.PeekBallot(p, hash, key); known { // the replica would not doubt the read that follows
		return errors.New("a record whose value is not in memory counts as read")
	}
	if _, found, err := s.GetInBulk(nil, p, hash, key); found || err != nil {
		return fmt.Errorf("the lost row was found: %v", err)
	}
	return checkForgotten(s, p, key)
}

func damageBehindACachedPointer(t *testing.T) error {
	opts, disk := headOptions(memstore.NewTable()), emptyDisk()
	opts.Disk = disk
	s, stop := running(t, opts)
	defer stop()
	put(t, s, "key", 1, large)
	cooled(t, s, "key")
	disk.SetFaults(memstore.DiskFaults{Read: errors.New("unreadable")})
	p, hash := place([]byte("key"))
	if _, _, err := s.Get(nil, p, hash, []byte("key")); !errors.Is(err, record.ErrCorrupt) {
		return fmt.Errorf("the get has not found the damage: %v", err)
	}
	if err := checkForgotten(s, p, []byte("key")); err != nil {
		return err
	}
	if bytes := s.blobs.heads.bytes(); bytes != 0 {
		return fmt.Errorf("the record cache still lends %d bytes", bytes)
	}
	return nil
}

var headStories = []struct {
	mutant, symptom string
	story           func(*testing.T) error
}{
	{"store.HeadsFollow", "went back", overwriteOfACachedHead},
	{"store.HeadsFill", "went back", overwriteDuringALookup},
	{"store.HeadsCorrected", "vouches", lossThatALookupMeets},
	{"store.HeadsAfterLoss", "vouches", lossOfACachedRow},
	{"store.HeadsAfterDamage", "vouches", damageBehindACachedPointer},
}

func TestHeadStories(t *testing.T) {
	for _, s := range headStories {
		t.Run(s.mutant, func(t *testing.T) { mustPass(t, s.story) })
	}
}

func TestHeadMutants(t *testing.T) {
	for _, s := range headStories {
		t.Run(s.mutant, func(t *testing.T) {
			mutant.Catch(t, s.symptom, func() error { return simulate(t, 0, s.story) }, s.mutant)
		})
	}
}
