package store

import (
	"errors"
	"math"
	"sync/atomic"
	"time"

	"kai/node/record"
)

// Stats are counters since Open and sizes as of now.
type Stats struct {
	// Puts are entries committed, Purges those of them that remove a record, Refused those turned away
	// (busy, full, failed, closed).
	Puts, Purges, Refused int64
	// Batches are groups of entries written to the log together, Syncs the waits for the disk, in
	// all SyncTime long. LogBytes were written.
	Batches, Syncs, LogBytes int64
	SyncTime                 time.Duration
	// SyncBuckets are the Syncs by how long they took: see SyncBounds; one more has those that took longer.
	SyncBuckets [len(SyncBounds) + 1]int64
	// Waiting is how long the commit that goes on now has been waiting for the disk; 0: there is none.
	Waiting time.Duration
	// Applied are rows written to the table, in all ApplyTime long. Stalls are waits of the
	// committer for it.
	Applied, Stalls int64
	ApplyTime       time.Duration
	// Hits and Misses of looking into memory, by Peek and Get (a Get after a Peek counts again);
	// Corrupt are damaged records met.
	Hits, Misses, Corrupt int64
	// OverlayBytes and Segments of the log that the table does not have yet.
	OverlayBytes, Segments int64
	// BlobBytes are in blob files, BlobGarbage of them awaiting collection. The collector has copied BlobMoved.
	BlobBytes, BlobGarbage, BlobMoved int64
	// Collecting is how long the collector has worked without catching up.
	Collecting time.Duration
	// BaseBytes are in base files, BaseGarbage of them known to be superseded. BaseWritten were written to such files,
	// and BaseDissolved copied from them to the table.
	BaseBytes, BaseGarbage, BaseWritten, BaseDissolved int64
	// IndexBytes is the size of the table's indexes and filters. ResidentIndexBytes of them are kept in memory, and
	// LockedIndexBytes of those are locked there.
	IndexBytes, ResidentIndexBytes, LockedIndexBytes int64
	// ReserveBytes is Options.ReserveBytes, or its default.
	ReserveBytes int64
	// Full and Failed: why Put refuses, if it does.
	Full, Failed bool
	// ShortOfFiles is set while the table is not written because the process has too few file descriptors left.
	ShortOfFiles bool
}

type counts struct {
	puts, refused, batches, syncs, logBytes, syncNanos atomic.Int64
	applied, stalls, applyNanos                        atomic.Int64
	damaged                                            atomic.Int64
	indexBytes, residentIndexBytes, lockedIndexBytes   atomic.Int64
	syncBuckets                                        [len(SyncBounds) + 1]atomic.Int64
	purges, purged                                     atomic.Int64 // committed; no longer in the overlay
	deleted                                            atomic.Int64 // rows, past the log
	began                                              atomic.Int64 // since when a commit waits for the disk, by Store.age; 0: none does
}

// SyncBounds are the upper bounds of Stats.SyncBuckets.
var SyncBounds = [...]time.Duration{100 * time.Microsecond, 200 * time.Microsecond, 500 * time.Microsecond, time.Millisecond, 2 * time.Millisecond, 5 * time.Millisecond,
	10 * time.Millisecond, 20 * time.Millisecond, 50 * time.Millisecond, 100 * time.Millisecond, 200 * time.Millisecond, 500 * time.Millisecond, time.Second, 5 * time.Second}

func (c *counts) synced(took time.Duration) {
	c.syncs.Add(1)
	c.syncNanos.Add(int64(took))
	i := 0
	for i < len(SyncBounds) && took > SyncBounds[i] {
		i++
	}
	c.syncBuckets[i].Add(1)
}

// Room is how many bytes may be written until Put answers ErrFull; less than none: it does. It asks the disk.
func (s *Store) Room() (int64, error) {
	free, err := s.disk.Free()
	return int64(min(free, math.MaxInt64)) - max(s.opts.ReserveBytes, 0), err
}

// Level is one of the table's levels; see Badger.
type Level struct {
	Level, Tables int
	Bytes         int64
	// Score is how much the level is above what it should have: from 1 on it waits for compaction.
	Score float64
}

// Levels are the table's; nil if it has none.
func (s *Store) Levels() (all []Level) {
	if s.badger == nil {
		return nil
	}
	for _, l := range s.badger.Levels() {
		all = append(all, Level(l))
	}
	return all
}

func (c *counts) corrupt(err error) {
	if errors.Is(err, record.ErrCorrupt) {
		c.damaged.Add(1)
	}
}

// age is how long the store has been open; never 0.
func (s *Store) age() time.Duration { return time.Since(s.opened) + 1 }

// waiting is Stats.Waiting.
func (s *Store) waiting() time.Duration {
	if began := s.counts.began.Load(); began != 0 {
		return s.age() - time.Duration(began)
	}
	return 0
}

// Stats returns the store's counters.
func (s *Store) Stats() Stats {
	c := &s.counts
	st := Stats{
		Puts: c.puts.Load(), Purges: c.purges.Load(), Refused: c.refused.Load(),
		Batches: c.batches.Load(), Syncs: c.syncs.Load(), LogBytes: c.logBytes.Load(),
		SyncTime: time.Duration(c.syncNanos.Load()),
		Applied:  c.applied.Load(), Stalls: c.stalls.Load(), ApplyTime: time.Duration(c.applyNanos.Load()),
		Waiting: s.waiting(), Corrupt: c.damaged.Load(), Full: s.noSpace.Load(), Failed: s.failed() != nil,
	}
	st.BlobBytes, st.BlobGarbage = s.blobs.usage()
	if since := s.blobs.collecting.Load(); since != nil {
		st.Collecting = time.Since(*since)
	}
	st.BaseBytes, st.BaseGarbage, st.BaseWritten = s.bases.Usage()
	st.BaseDissolved = s.bases.dissolved.Load()
	st.IndexBytes, st.ResidentIndexBytes = c.indexBytes.Load(), c.residentIndexBytes.Load()
	st.LockedIndexBytes = c.lockedIndexBytes.Load()
	st.ReserveBytes = s.opts.ReserveBytes
	st.ShortOfFiles = s.opts.fds.isShort()
	st.BlobMoved = s.blobs.moved.Load()
	for i := range c.syncBuckets {
		st.SyncBuckets[i] = c.syncBuckets[i].Load()
	}
	for i := range s.shards {
		sh := &s.shards[i]
		sh.mu.Lock()
		st.Hits, st.Misses = st.Hits+sh.hits, st.Misses+sh.misses
		sh.mu.Unlock()
	}
	s.liveMu.Lock()
	for _, chunk := range s.live {
		st.OverlayBytes += int64(len(chunk.buf))
	}
	s.liveMu.Unlock()
	s.segments.mu.Lock()
	st.Segments = int64(len(s.segments.used))
	s.segments.mu.Unlock()
	return st
}
