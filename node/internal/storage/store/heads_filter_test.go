package store

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	"kai/node/internal/base/ring"
	"kai/node/internal/test/memstore"
	"kai/node/internal/test/mutant"
	"kai/node/record"
)

// scanCounter also counts the records that scans pass.
type scanCounter struct {
	lookupCounter
	scanned int
}

func (c *scanCounter) Scan(from, to []byte, fn func(key, value []byte) error) error {
	return c.Table.Scan(from, to, func(key, value []byte) error {
		if key[0] == spaceRecord {
			c.scanned++
		}
		return fn(key, value)
	})
}

// putRange writes the keys from first to end, and waits until the table has them.
func putRange(t *testing.T, s *Store, first, end int) {
	t.Helper()
	for i := first; i < end; i++ {
		put(t, s, numberedKey(i), 1, 200)
	}
	flushed(t, s)
}

// After a restart, new keys pay for the filter once. It stays useful while keys come and go.
func TestNewKeysNeedNoLookup(t *testing.T) {
	const live = 1000
	synctest.Test(t, func(t *testing.T) {
		table := &scanCounter{lookupCounter: lookupCounter{Table: memstore.NewTable()}}
		opts := headOptions(table)
		s, stop := running(t, opts)
		putRange(t, s, 0, live)
		stop()
		s, stop = running(t, opts)
		defer stop()
		table.scanned = 0
		if putRange(t, s, 0, live); table.scanned > 0 {
			t.Errorf("overwrites have scanned %d rows", table.scanned)
		}
		for round := range 12 {
			table.lookups.Store(0)
			putRange(t, s, (round+1)*live, (round+2)*live)
			if n := table.lookups.Load(); round > 0 && n > live/20 {
				t.Errorf("round %d: %d new keys take %d lookups", round, live, n)
			}
			for i := range live {
				purge(t, s, numberedKey(round*live+i))
			}
			flushed(t, s)
		}
		if table.scanned > 2*live {
			t.Errorf("%d rows were scanned", table.scanned)
		}
	})
}

// allPresent asks for keys whose heads are not cached.
func allPresent(s *Store, first, end int) error {
	for i := first; i < end; i++ {
		key := []byte(numberedKey(i))
		p, hash := place(key)
		sh := s.blobs.heads.shard(hash)
		sh.mu.Lock()
		sh.index.drop(hash)
		sh.mu.Unlock()
		s.invalidate(p)
		_, peeked, known, _ := s.Peek(nil, p, hash, key)
		if _, found, err := s.Get(nil, p, hash, key); !found || known && !peeked {
			return errors.Join(fmt.Errorf("%s is absent", key), err)
		}
	}
	return nil
}

func newKeysInTheFilter(t *testing.T) error {
	s, stop := running(t, headOptions(memstore.NewTable()))
	defer stop()
	putRange(t, s, 0, 200)
	return allPresent(s, 0, 200)
}

func keysOfAnEarlierRun(t *testing.T) error {
	opts := headOptions(memstore.NewTable())
	s, stop := running(t, opts)
	putRange(t, s, 0, 200)
	stop()
	s, stop = running(t, opts)
	defer stop()
	putRange(t, s, 200, 202)
	return allPresent(s, 0, 202)
}

func purgesOfAbsentKeys(t *testing.T) error {
	s, stop := running(t, headOptions(memstore.NewTable()))
	defer stop()
	putRange(t, s, 0, 1000)
	for i := range 3000 {
		purge(t, s, numberedKey(-1-i))
	}
	flushed(t, s)
	return allPresent(s, 0, 1000)
}

// moreKeysThanCounters has the smallest filter.
func moreKeysThanCounters(t *testing.T) error {
	opts := headOptions(memstore.NewTable())
	opts.CacheBytes = leastHeadShard * headsShare
	s, stop := running(t, opts)
	defer stop()
	putRange(t, s, 0, 6000)
	for i := range 3000 {
		purge(t, s, numberedKey(i))
	}
	flushed(t, s)
	return allPresent(s, 3000, 6000)
}

func keyOfABaseFile(t *testing.T) error {
	opts := headOptions(memstore.NewTable())
	opts.Bases.MinBytes = 1
	s, stop := running(t, opts)
	defer stop()
	putRange(t, s, 1, 2)
	key := []byte(numberedKey(0))
	p := ring.PartitionOf(ring.Hash(key), testPartitions)
	w := s.Receive(t.Context(), p, large)
	err := w.Add(key, record.Append(nil, key, &record.Record{Ballot: record.Ballot{Epoch: 1, Stamp: 1}}))
	files, failure := w.Finish()
	if err := errors.Join(err, failure, s.Attach(p, files)); err != nil {
		t.Fatal(err)
	}
	files.Release()
	return allPresent(s, 0, 2)
}

var filterStories = map[string]func(*testing.T) error{
	"store.FilterCounts":  newKeysInTheFilter,
	"store.FilterCovers":  keysOfAnEarlierRun,
	"store.FilterExisted": purgesOfAbsentKeys,
	"store.FilterFull":    moreKeysThanCounters,
	"store.FilterBase":    keyOfABaseFile,
}

func TestFilterStories(t *testing.T) {
	for name, story := range filterStories {
		t.Run(name, func(t *testing.T) { mustPass(t, story) })
	}
}

func TestFilterMutants(t *testing.T) {
	for name, story := range filterStories {
		t.Run(name, func(t *testing.T) {
			mutant.Catch(t, "is absent", func() error { return simulate(t, 0, story) }, name)
		})
	}
}
