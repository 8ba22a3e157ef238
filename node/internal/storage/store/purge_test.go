package store

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/test/memstore"
	"kai/node/record"
)

// A disk without room for records has room for deletions, and still less for purges, which come to the table although nothing else is
// written; a disk that has still less refuses them too.
func TestFullDiskTakesPurges(t *testing.T) {
	const reserve = 64 << 10
	grow := func(o *Options) {
		o.ReserveBytes = reserve
		o.Disk.(*memstore.Disk).SetCapacity(200 << 10)
	}
	bubble(t, grow, func(t *testing.T, s *Store, disk *memstore.Disk, table *memstore.Table) {
		for i := range 5 {
			put(t, s, fmt.Sprint("key-", i), 1, 0)
		}
		leave(disk, reserve-1)
		if err := tryPut(s, "key-0", 2, 0); !errors.Is(err, ErrFull) {
			t.Fatalf("put when full: %v", err)
		}
		remove := func(key string) error {
			p, h := place([]byte(key))
			w := make(waiter, 1)
			s.Put(p, h, []byte(key), record.Append(nil, []byte(key), &record.Record{Ballot: record.Ballot{Epoch: 1, Stamp: 9}, Version: 9, Kind: record.Tombstone}), w)
			return <-w
		}
		if err := remove("deleted"); err != nil {
			t.Fatalf("deletion when full: %v", err)
		}
		leave(disk, reserve/8*7-1)
		if err := remove("deleted"); !errors.Is(err, ErrFull) {
			t.Fatalf("deletion when tight: %v", err)
		}
		purge(t, s, "key-0")
		purge(t, s, "none")
		time.Sleep(5 * time.Second)
		if st := s.Stats(); st.Purges != 2 || s.purgesWait() || st.Applied == 0 {
			t.Fatalf("%d purges; they wait: %v; %d rows applied", st.Purges, s.purgesWait(), st.Applied)
		}
		for i := range 5 {
			key := fmt.Sprint("key-", i)
			p, _ := place([]byte(key))
			_, found, err := table.Get(nil, appendTableKey(nil, p, []byte(key)))
			if err != nil || found != (i > 0) || got(t, s, key) != uint64(min(i, 1)) {
				t.Fatalf("%s: in the table %v, %v; the store has %d", key, found, err, got(t, s, key))
			}
		}
		leave(disk, reserve/4*3-1)
		if err := tryPurge(s, "key-1"); !errors.Is(err, ErrFull) {
			t.Fatalf("purge when scarce: %v", err)
		}
		if got(t, s, "key-1") != 1 {
			t.Fatal("a refused purge did something")
		}
		leave(disk, 2*reserve)
		purge(t, s, "key-1")
		put(t, s, "key-0", 3, 0)
		if got(t, s, "key-1") != 0 || got(t, s, "key-0") != 3 {
			t.Fatal("after space is back")
		}
	})
}

// leave gives disk so much free space, and waits until its store has seen that.
func leave(disk *memstore.Disk, free int64) {
	used := disk.Used()
	disk.SetCapacity(used + free)
	time.Sleep(2 * time.Second)
}

// written is the version of what a client wrote so long ago.
func written(ago time.Duration) uint64 {
	return uint64(record.NewStamp(record.Ticks(time.Now().Add(-ago)), 0))
}

// A disk without room for what clients write takes some of what other replicas have, a little at a time, and leaves room for deletions.
func TestFullDiskTakesRepairs(t *testing.T) {
	const reserve = 64 << 10
	grow := func(o *Options) {
		time.Sleep(30 * 365 * 24 * time.Hour) // a bubble begins in 2000, versions in 2025
		o.ReserveBytes = reserve
		o.Disk.(*memstore.Disk).SetCapacity(200 << 10)
	}
	bubble(t, grow, func(t *testing.T, s *Store, disk *memstore.Disk, _ *memstore.Table) {
		put(t, s, "key", 1, 0)
		repair := func() (taken int) {
			for ; taken < 1000; taken++ {
				if err := tryPut(s, fmt.Sprint("repaired-", taken), written(time.Minute), 100); errors.Is(err, ErrFull) {
					break
				} else if err != nil {
					t.Fatal(err)
				}
			}
			return taken
		}
		leave(disk, reserve-1)
		if err := tryPut(s, "key", written(time.Second), 0); !errors.Is(err, ErrFull) {
			t.Fatalf("a client's write when full: %v", err)
		}
		for range 2 {
			if n := repair(); n == 0 || n > 10 {
				t.Fatalf("%d repairs of 200 bytes within a second", n)
			}
			time.Sleep(2 * time.Second)
		}
		leave(disk, reserve/16*15-1)
		if n := repair(); n > 0 {
			t.Fatalf("%d repairs where only deletions have room", n)
		}
	})
}

// Once a purge is in the table, the store's memory has nothing of the key.
func TestPurgeLeavesNothingInMemory(t *testing.T) {
	backends(t, func(t *testing.T, opts Options) {
		s, stop := running(t, opts)
		const keys = 200
		name := func(i int) string { return fmt.Sprint("key-", i) }
		for i := range keys {
			put(t, s, name(i), 1, 50)
		}
		stop() // into the table
		if opts.Dir != "" {
			opts.Disk, opts.Table = nil, nil
		}
		s, stop = running(t, opts)
		for i := range keys {
			if got(t, s, name(i)) != 1 {
				t.Fatal("lost")
			}
			purge(t, s, name(i))
		}
		for i := 0; s.purgesWait(); i++ {
			put(t, s, "fill", uint64(i+1), 900)
		}
		for i := range keys {
			p, h := place([]byte(name(i)))
			if _, found, known, _ := s.Peek(nil, p, h, []byte(name(i))); found || known {
				t.Fatalf("%s: found %v, known %v", name(i), found, known)
			}
			if b, holds, known := s.PeekBallot(p, h, []byte(name(i))); !b.IsZero() || holds > 0 || known {
				t.Fatalf("%s: ballot %v, holds %d, known %v", name(i), b, holds, known)
			}
		}
		for i := range s.shards {
			// One for "fill" in its shard, and it may have been cached besides.
			if sh := &s.shards[i]; sh.index.len() > 1 || len(sh.twins) > 0 {
				t.Fatalf("shard %d: %d in the index, %d twins", i, sh.index.len(), len(sh.twins))
			}
		}
		for i := range keys {
			if n := got(t, s, name(i)); n != 0 {
				t.Fatalf("%s is %d", name(i), n)
			}
		}
		stop()
	})
}

// a store whose overlay is full on a full disk can be stopped.
func TestStopOnAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := memstore.NewDisk(memstore.DiskOptions{Capacity: 10 << 20})
		opts := small(Options{Disk: disk, Table: memstore.NewTable()})
		opts.ReserveBytes = 1 << 20
		opts.MemTableBytes = 64 << 10
		s, err := openStore(opts)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		ran := make(chan error, 1)
		go func() { ran <- s.Run(ctx) }()
		time.Sleep(time.Second)
		put(t, s, "key", 1, 10)
		disk.SetCapacity(200 << 10) // somebody else has filled it
		answers := make(waiter, 10000)
		for i := range 400 {
			s.PutMeta(fmt.Sprint("m", i%10), make([]byte, 300), answers)
			time.Sleep(100 * time.Millisecond)
		}
		cancel()
		select {
		case <-ran:
		case <-time.After(time.Hour):
			t.Error("Run has not returned after an hour")
			disk.SetCapacity(10 << 20)
			<-ran
		}
		_ = s.Close()
	})
}

// a purge that waits for space on a full disk does not use up the overlay.
func TestPurgeOnAFullDiskLeavesRoomForMetas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := memstore.NewDisk(memstore.DiskOptions{Capacity: 10 << 20})
		opts := small(Options{Disk: disk, Table: memstore.NewTable()})
		opts.ReserveBytes = 1 << 20
		opts.MemTableBytes = 64 << 10
		s, stop := running(t, opts)
		time.Sleep(time.Second)
		purge(t, s, "key")
		disk.SetCapacity(200 << 10) // somebody else has filled it
		time.Sleep(2 * time.Second)
		answers := make(waiter, 100)
		for range 90 { // 90 * 120 bytes
			s.PutMeta("m", make([]byte, 10), answers)
			time.Sleep(100 * time.Millisecond)
		}
		if len(answers) != 90 {
			t.Errorf("%d of 90 named values were answered: %+v", len(answers), s.Stats())
		}
		disk.SetCapacity(10 << 20)
		stop()
	})
}
